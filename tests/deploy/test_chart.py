"""The rendered chart, and the errors for wrong values. These tests start no server."""

import json
import re
import tomllib
import unittest
from typing import Any

from .chart import APP_SERVERS, APPS, BUCKETS, CATALOG, CHART, EXPORTERS, IMAGE, LAKE, OAUTH, REGISTRY, ROLE, S3, S3_LAKE, SECURED, VARIANTS, Values, of_kind, render
from .tools import ROOT, run

NODE_PORT = {"enabled": True, "authentication": ["scram"]}
WRONG: list[tuple[Values, str]] = [
    ({"image": {"repository": "floe"}}, "image.repository and image.tag are required"),
    ({"replica": 5}, "replica"),
    ({"replicas": 1}, "set seedNodes=1"),
    ({"seedNodes": 2}, "seedNodes"),
    ({"storage": {"size": "20GB"}}, "size"),
    ({"access": {"closed": True}}, "access.closed requires tls.secretName"),
    ({**SECURED, "podMonitor": {"enabled": True}}, "podMonitor.basicAuthSecretName is required"),
    ({"podMonitor": {"basicAuthSecretName": "metrics"}}, "only over HTTPS"),
    ({"external": {"enabled": True}}, "accepts any client"),
    ({"external": {**NODE_PORT, "type": "Ingress"}}, "NodePort"),
    ({"external": {**NODE_PORT, "type": "LoadBalancer", "host": "floe.example.com"}}, "must contain {ordinal}"),
    ({"external": {**NODE_PORT, "clientNodePort": 30094}}, "must differ by at least"),
    ({**SECURED, "external": NODE_PORT}, "external.host is required"),
    ({"external": {**NODE_PORT, "loadBalancerSourceRanges": ["192.0.2.0/24"]}}, "requires the type LoadBalancer"),
    ({"external": {**NODE_PORT, "host": "0.0.0.0"}}, "that clients can reach"),
    ({"external": {**NODE_PORT, "host": "32505"}}, "that clients can reach"),
    ({"external": {**NODE_PORT, "authentication": ["scram", "plain"]}}, "plain in external.authentication requires tls.secretName"),
    ({"external": {**NODE_PORT, "authentication": ["certificate"]}}, "certificate in external.authentication requires tls.secretName"),
    ({"external": {**NODE_PORT, "authentication": ["oauthbearer"]}}, "requires oauth.issuer"),
    ({**SECURED, "external": {**NODE_PORT, "host": "example.com", "authentication": ["anonymous"]}}, "another method than anonymous"),
    ({"resources": {"limit": {"memory": "8Gi"}}}, "limit"),
    ({"resources": {"limits": {"memory": "512m"}}}, "use the unit Mi or Gi"),
    ({"resources": {"limits": {"memory": 2048}}}, "use the unit Mi or Gi"),
    ({"resources": {"limits": {"memory": "2GB"}}}, "not a Kubernetes quantity"),
    ({"resources": {"limits": {"memory": "512Mi"}}}, "lower the request too"),
    ({"spread": {"rackLabel": ""}}, "rackLabel"),
    ({"bindAddress": "192.0.2.1"}, "bindAddress"),
    ({"bindAddress": "::", "external": NODE_PORT}, "external.host is required with the bindAddress"),
    ({"settings": {"tls.peer": True}}, "is not a boolean"),
    ({"settings": {"node.id": 1}}, "the chart sets it"),
    ({"settings": {"listeners.kafka": "0.0.0.0:1"}}, "the chart sets it"),
    ({**REGISTRY, "settings": {"listeners.schemas": "0.0.0.0:1"}}, "the chart sets it"),
    ({"schemaRegistry": {"port": 8081}}, "port"),
    ({"settings": {"auto_create": False}}, "is not a whole key"),
    ({"settings": {"topics": {"auto_create": False}}}, "is not a whole key"),
    ({"apps": {"enabled": True}}, "apps.topics must name"),
    ({"apps": {**APPS, "keysSecretName": ""}}, "either apps.keysSecretName or"),
    ({**SECURED, "apps": APPS}, "apps.userSecretName is required"),
    ({"apps": {**APPS, "service": {"type": "LoadBalancer"}}}, "would expose tokens without TLS"),
    ({"apps": {**APPS, "settings": {"listen": "0.0.0.0:1"}}}, "the chart sets it"),
    ({"lake": {"enabled": True}}, "lake.topics must name"),
    ({"lake": {**LAKE, "to": ""}}, "lake.to must be"),
    ({"lake": {**LAKE, "to": "tables"}}, "/lake/to"),
    ({"lake": {**LAKE, "interval": "5"}}, "/lake/interval"),
    ({"lake": {**LAKE, "claimName": ""}}, "requires a volume in lake.claimName"),
    ({"lake": {**LAKE, "remote": {"region": "eu-west-1"}}}, "lake.remote.region applies only if"),
    ({"lake": {**LAKE, "resources": {"limits": {"memory": "255Mi"}}}}, "at least 256Mi"),
    ({"lake": {**LAKE, "resources": {"limits": None}}}, "at least 256Mi"),
    ({**SECURED, "lake": LAKE}, "lake.userSecretName is required"),
    ({**BUCKETS["keys"], "lake": {**S3_LAKE, "to": "s3://orders/floe/tables"}}, "must lie outside remote.url"),
    ({"lake": {**S3_LAKE, "claimName": "lake"}}, "applies only if lake.to is a folder"),
    ({"lake": {**S3_LAKE, "remote": {}}}, "requires lake.remote.keySecretName"),
    ({"lake": {**S3_LAKE, "remote": {"credentials": "instance", "keySecretName": "keys"}}}, "cannot be combined"),
    ({"lake": {**S3_LAKE, "remote": {"credentials": "container"}}}, "require lake.serviceAccountName"),
    ({"lake": {**LAKE, "catalog": {"namespace": "raw"}}}, "requires lake.catalog.url"),
    ({"lake": {**LAKE, "catalog": {"url": "https://id:secret@catalog.example.com"}}}, "/lake/catalog/url"),
    ({"lake": {**LAKE, "catalog": CATALOG, "retention": "90d"}}, "lake.retention does not apply"),
    ({"lake": {**LAKE, "catalog": {**CATALOG, "clientId": "floe"}}}, "OAuth requires"),
    ({"lake": {**LAKE, "catalog": {**CATALOG, **OAUTH, "tokenSecretName": "token"}}}, "takes only one of"),
    ({"lake": {**LAKE, "catalog": {**CATALOG, "awsService": "glue"}}}, "awsService applies only if"),
    ({"remote": {"url": "orders"}}, "url"),
    ({"remote": {**S3, "keySecretName": "keys", "endpoint": "https://id:secret@s3.example.com"}}, "endpoint"),
    ({"remote": {**S3, "credentials": "environment"}}, "credentials"),
    ({"remote": {"newTopics": True}}, "remote.newTopics requires remote.url"),
    ({"remote": S3}, "requires remote.keySecretName"),
    ({"remote": {**S3, "credentials": "instance", "keySecretName": "keys"}}, "cannot be combined"),
    ({"remote": {**S3, "credentials": "web-identity"}}, "require serviceAccount.create"),
    ({"remote": {**S3, "credentials": "container"}}, "require serviceAccount.create"),
    ({"remote": {"url": "/var/lib/floe/bucket"}}, "that all pods share"),
    ({**BUCKETS["folder"], "remote": {"url": "/mnt/bucket-2"}}, "that all pods share"),
    ({**BUCKETS["folder"], "remote": {"url": "/mnt/bucket", "keySecretName": "keys"}}, "applies only if remote.url begins with s3://"),
    ({**BUCKETS["keys"], "settings": {"remote.url": "s3://other"}}, "the chart sets it"),
    ({"restore": {"enabled": True}}, "restore.enabled requires remote.url"),
    ({**BUCKETS["keys"], "restore": {"cluster": "ab" * 16}}, "would create an empty cluster"),
    ({**BUCKETS["keys"], "restore": {"enabled": True, "acceptLoss": True}}, "requires restore.cluster"),
    ({"serviceAccount": {"name": "existing", "annotations": ROLE}}, "requires serviceAccount.create"),
]


def notes(values: Values) -> str:
    """Returns what Helm prints after an installation."""
    return run("helm", "install", "floe", CHART, "--dry-run=client", "--values", "-", text=json.dumps(IMAGE | values)).partition("\nNOTES:")[2]


def warnings(values: Values) -> list[str]:
    return re.findall(r"WARNING: .*\n.*", notes(values))


def pod_of(objects: list[Any], kind: str = "StatefulSet") -> Any:
    [owner] = of_kind(objects, kind)
    return owner["spec"]["template"]["spec"]


def remote_settings(pod: Any) -> dict[str, str]:
    prefix = "FLOE_REMOTE__"
    return {variable["name"].removeprefix(prefix).lower(): variable["value"] for variable in pod["containers"][0]["env"] if variable["name"].startswith(prefix)}


def mounted_secrets(pod: Any) -> dict[str, str]:
    """Returns the name of the Secret at each mount path."""
    secrets = {volume["name"]: volume["secret"]["secretName"] for volume in pod["volumes"] if "secret" in volume}
    return {mount["mountPath"]: secrets[mount["name"]] for mount in pod["containers"][0]["volumeMounts"] if mount["name"] in secrets}


class Chart(unittest.TestCase):
    def test_every_variant_passes_helm_lint(self) -> None:
        for name, values in (VARIANTS | BUCKETS | APP_SERVERS | EXPORTERS).items():
            with self.subTest(name):
                self.assertIn("0 chart(s) failed", run("helm", "lint", "--strict", CHART, "--values", "-", text=json.dumps(IMAGE | values)))

    def test_a_wrong_value_is_refused_with_its_cause(self) -> None:
        for values, cause in WRONG:
            with self.subTest(values), self.assertRaises(AssertionError) as refused:
                render(values)
            self.assertIn(cause, str(refused.exception).partition("exited with code")[2])

    def test_a_small_memory_limit_or_volume_causes_a_warning_with_the_sizes_of_the_node(self) -> None:
        # This page is generated from the node's settings.
        page = (ROOT / "docs" / "configuration.md").read_text()
        [lowest] = re.findall(r"\| `memory` .* at least (\d+) MiB", page)
        [journal], [reserve] = (re.findall(rf"\| `{key}` \|[^|]*\| `(.*?)`", page) for key in ("journal_size", "disk_reserve"))
        for memory in (f"{int(lowest) - 1}Mi", "128M", "0.1Gi", 1 << 27):
            [warning] = warnings({"resources": {"requests": None, "limits": {"memory": memory}}})
            self.assertIn(f"needs at least {lowest} MiB", warning)
        [warning] = warnings({"storage": {"size": "1Gi"}})
        self.assertRegex(warning, rf"grow to {journal},.*\sless than {reserve} is free")
        enough: list[Values] = [{"resources": {"requests": None, "limits": {"memory": memory}}} for memory in (f"{lowest}Mi", "1e9", 0, None)]
        enough += [{}, {"resources": {"limits": None}}, {"storage": {"size": "2G"}}, {"storage": {"size": "1Gi"}, "settings": {"storage.journal_size": "256 MiB"}}]
        for values in enough:
            self.assertEqual(warnings(values), [], values)

    def test_scaling_does_not_change_the_pods(self) -> None:
        [small], [large] = (of_kind(render({**VARIANTS["node-port"], "replicas": count}), "StatefulSet") for count in (3, 5))
        self.assertEqual(small["spec"]["template"], large["spec"]["template"])

    def test_selectors_match_the_pods_of_their_own_release_only(self) -> None:
        values = VARIANTS["load-balancer"]
        objects = render(values)
        [own], [other] = of_kind(objects, "StatefulSet"), of_kind(render(values, "other"), "StatefulSet")
        [job] = of_kind(objects, "Job")
        objects.remove(job)
        for one in objects:
            selector = one["spec"]["selector"].get("matchLabels", one["spec"]["selector"])
            selector = {key: value for key, value in selector.items() if key != "statefulset.kubernetes.io/pod-name"}
            self.assertLessEqual(selector.items(), own["spec"]["template"]["metadata"]["labels"].items())
            for unrelated in (other, job):
                self.assertFalse(selector.items() <= unrelated["spec"]["template"]["metadata"]["labels"].items())

    def test_only_an_installation_creates_the_cluster(self) -> None:
        installed, upgraded = render({}), render({}, is_upgrade=True)
        [job] = of_kind(installed, "Job")
        self.assertNotIn("helm.sh/hook", job["metadata"].get("annotations", {}), "with --wait, a hook would wait for ready pods")
        self.assertEqual([one for one in installed if one != job], upgraded)
        self.assertEqual(render({"initJob": False}), upgraded)
        self.assertIn('"FLOE_CLUSTER__BOOTSTRAP", "value": "manual"', json.dumps(upgraded))

    def test_automatic_bootstrap_needs_neither_the_job_nor_a_recent_image(self) -> None:
        objects = render({"settings": {"cluster.bootstrap": "auto"}})
        self.assertEqual(of_kind(objects, "Job"), [])
        self.assertNotIn("BOOTSTRAP", json.dumps(objects))

    def test_settings_become_environment_variables(self) -> None:
        [stateful_set] = of_kind(render(VARIANTS["load-balancer"]), "StatefulSet")
        [container] = stateful_set["spec"]["template"]["spec"]["containers"]
        environment = {variable["name"]: variable.get("value") for variable in container["env"]}
        self.assertEqual(environment["FLOE_LIMITS__CONNECTIONS_PER_ADDRESS"], "1000000")
        self.assertEqual(environment["FLOE_HTTP__HOSTS"], "a.example.com,b.example.com")
        self.assertEqual(container["readinessProbe"]["httpGet"]["scheme"], "HTTPS")

    def test_every_listener_can_bind_ipv6(self) -> None:
        ipv4, ipv6 = (json.dumps(render({**VARIANTS["load-balancer"], "bindAddress": address})) for address in ("0.0.0.0", "::"))
        self.assertEqual(ipv6.count("[::]:"), 7)
        self.assertEqual(ipv6, ipv4.replace("0.0.0.0:", "[::]:"))
        # With `helm upgrade --reuse-values`, an older release has no such value.
        self.assertEqual(render({"bindAddress": None}), render({}))

    def test_a_frozen_node_is_killed_without_the_grace_period_of_the_pod(self) -> None:
        [stateful_set] = of_kind(render({}), "StatefulSet")
        [container] = stateful_set["spec"]["template"]["spec"]["containers"]
        for probe in ("startupProbe", "livenessProbe"):
            self.assertLessEqual(container[probe]["terminationGracePeriodSeconds"], 30)

    def test_an_unquoted_off_is_not_rendered_as_false(self) -> None:
        keys = ("tls.kafka", "tls.client", "tls.http", "tls.peer", "listeners.external.tls", "log.level")
        unquoted = {**dict.fromkeys(keys, False), "http.records": False}
        quoted = {**dict.fromkeys(keys, "off"), "http.records": "false"}
        self.assertEqual(render({"settings": unquoted}), render({"settings": quoted}))

    def test_a_setting_without_a_section_is_accepted(self) -> None:
        self.assertIn("FLOE_CHAOS", json.dumps(render({"settings": {"chaos": True}})))

    def test_the_condition_of_a_parent_chart_is_accepted(self) -> None:
        self.assertEqual(render({"enabled": True}), render({}))

    def test_a_null_setting_is_left_out(self) -> None:
        self.assertEqual(render({"settings": {"topics.auto_create": None}}), render({}))

    def test_authentication_methods_are_accepted_with_their_requirements(self) -> None:
        external = {"enabled": True, "host": "192.0.2.1", "authentication": ["certificate", "plain", "oauthbearer"]}
        objects = render({**SECURED, "external": external, "settings": {"oauth.issuer": "https://example.com"}})
        self.assertIn("certificate,plain,oauthbearer", json.dumps(objects))

    def test_each_load_balancer_is_annotated_with_its_own_host(self) -> None:
        services = [one for one in of_kind(render(VARIANTS["load-balancer"]), "Service") if one["spec"].get("type") == "LoadBalancer"]
        hosts = {one["spec"]["selector"]["statefulset.kubernetes.io/pod-name"]: one["metadata"]["annotations"]["example.com/host"] for one in services}
        self.assertEqual(hosts, {f"floe-{ordinal}": f"floe-{ordinal}.example.com" for ordinal in range(3)})


class SchemaRegistry(unittest.TestCase):
    def test_it_is_off_by_default_because_an_older_image_refuses_its_setting(self) -> None:
        objects = render({})
        self.assertNotRegex(json.dumps(objects) + notes({}), "(?i)schema|8081")
        # With `helm upgrade --reuse-values`, an older release has no such value.
        self.assertEqual(render({"schemaRegistry": None}), objects)

    def test_only_the_services_inside_kubernetes_have_its_port(self) -> None:
        for variant in ("node-port", "load-balancer"):
            services = of_kind(render(VARIANTS[variant] | REGISTRY), "Service")
            targets = {one["metadata"]["name"]: port["targetPort"] for one in services for port in one["spec"]["ports"] if port["port"] == 8081}
            self.assertEqual(targets, {"floe": "schemas", "floe-headless": "schemas"})

    def test_the_notes_have_its_url(self) -> None:
        for values, scheme in (({}, "http"), (SECURED, "https"), ({**SECURED, "settings": {"tls.http": False}}, "http")):
            self.assertRegex(notes(values | REGISTRY), rf"schema.registry.url is {scheme}://floe\.\S+:8081")


class Bucket(unittest.TestCase):
    def test_every_remote_setting_has_a_value_and_the_keys_come_from_a_secret(self) -> None:
        objects = render(BUCKETS["keys"])
        pod = pod_of(objects)
        expected = {
            "url": "s3://orders/floe",
            "endpoint": "https://s3.example.com:9000",
            "virtual_hosted": "true",
            "kms_key": "alias/floe",
            "region": "eu-west-1",
            "ca": "/etc/floe/remote-ca/ca.crt",
            "credentials": "file",
            "key_file": "/etc/floe/remote-keys/keys",
            "new_topics": "true",
            "upload_interval": "1m",
            "backup_interval": "2m",
            "delete_delay": "7d",
        }
        self.assertEqual(remote_settings(pod), expected)
        section = (ROOT / "docs" / "configuration.md").read_text().partition("## [remote]")[2].partition("\n## ")[0]
        self.assertEqual(set(re.findall(r"(?m)^\| `(\w+)`", section)), set(expected))
        self.assertEqual(mounted_secrets(pod), {"/etc/floe/remote-keys": "floe-s3", "/etc/floe/remote-ca": "floe-s3-ca"})
        self.assertEqual(of_kind(objects, "Secret") + of_kind(objects, "ConfigMap"), [])
        self.assertNotIn("floe-s3", json.dumps(pod_of(objects, "Job")))

    def test_only_the_nodes_get_the_iam_role(self) -> None:
        objects = render(BUCKETS["web-identity"])
        [account], pod = of_kind(objects, "ServiceAccount"), pod_of(objects)
        self.assertEqual(account["metadata"]["annotations"], ROLE)
        self.assertEqual(pod["serviceAccountName"], account["metadata"]["name"])
        self.assertNotIn("serviceAccountName", pod_of(objects, "Job"))
        self.assertNotIn("key_file", remote_settings(pod))
        self.assertEqual(mounted_secrets(pod)["/etc/ssl/certs/ca-certificates.crt"], "floe-s3-ca", "AWS STS is verified with the system's CAs")

    def test_without_a_ca_secret_the_public_cas_of_the_image_apply(self) -> None:
        objects = render({**BUCKETS["web-identity"], "remote": {"url": "s3://orders", "credentials": "web-identity"}})
        self.assertNotIn("remote-ca", json.dumps(objects))

    def test_an_existing_service_account_is_not_created(self) -> None:
        objects = render(BUCKETS["container"])
        self.assertEqual((pod_of(objects)["serviceAccountName"], of_kind(objects, "ServiceAccount")), ("existing", []))

    def test_a_release_without_a_bucket_is_unchanged(self) -> None:
        objects = render({})
        self.assertNotRegex(json.dumps(objects), '(?i)remote|"serviceAccount')
        # With `helm upgrade --reuse-values`, an older release has none of these values, or only those that the command sets.
        self.assertEqual(render({"remote": None, "serviceAccount": None}), objects)
        values = BUCKETS["plain-http"]
        missing = dict.fromkeys(BUCKETS["keys"]["remote"])
        self.assertEqual(render({"remote": missing | values["remote"], "serviceAccount": None}), render(values))


class AppServers(unittest.TestCase):
    def test_they_change_no_other_object_and_no_selector_mixes_them_with_nodes(self) -> None:
        objects = render(APP_SERVERS["public-apps"])
        self.assertEqual([one for one in objects if one["metadata"]["name"] != "floe-apps"], render(VARIANTS["load-balancer"]))

        [deployment] = of_kind(objects, "Deployment")
        labels = deployment["spec"]["template"]["metadata"]["labels"]
        for one in objects:
            if selector := one.get("spec", {}).get("selector"):
                self.assertEqual(selector.get("matchLabels", selector).items() <= labels.items(), one["metadata"]["name"] == "floe-apps")

    def test_a_public_server_has_tls_and_hides_its_private_port(self) -> None:
        own = {one["kind"]: one for one in render(APP_SERVERS["public-apps"]) if one["metadata"]["name"] == "floe-apps"}
        config = tomllib.loads(own["ConfigMap"]["data"]["apps.toml"])

        self.assertEqual((config["behind_proxy"], config["tls"]["key"], config["topics"]), (False, "/etc/floe/tls/tls.key", APPS["topics"]))
        self.assertEqual(own["Service"]["spec"]["ports"], [{"name": "public", "port": 443, "targetPort": "public"}])

    def test_the_reused_values_of_an_older_release_get_the_same_defaults(self) -> None:
        missing = dict.fromkeys(["replicas", "userSecretName", "tlsSecretName", "behindProxy", "service", "resources"])
        self.assertEqual(render({"apps": missing | APPS}), render({"apps": APPS}))
        self.assertEqual(render({"apps": None}), render({}))


class Exporter(unittest.TestCase):
    def test_it_changes_no_other_object_and_no_selector_mixes_it_with_nodes(self) -> None:
        objects = render(EXPORTERS["lake-secured"])
        self.assertEqual([one for one in objects if one["metadata"]["name"] != "floe-lake"], render(VARIANTS["load-balancer"]))

        [deployment] = of_kind(objects, "Deployment")
        labels = deployment["spec"]["template"]["metadata"]["labels"]
        for one in objects:
            if selector := one.get("spec", {}).get("selector"):
                self.assertEqual(selector.get("matchLabels", selector).items() <= labels.items(), one["metadata"]["name"] == "floe-lake")

        [monitor] = [one for one in of_kind(objects, "PodMonitor") if one["metadata"]["name"] == "floe-lake"]
        [port] = pod_of(objects, "Deployment")["containers"][0]["ports"]
        self.assertEqual([endpoint["port"] for endpoint in monitor["spec"]["podMetricsEndpoints"]], [port["name"]])

    def test_its_memory_is_the_limit_of_its_container(self) -> None:
        for limit, expected in (("512Mi", 512), ("1.5Gi", 1536), ("1G", 953), (1 << 30, 1024), ("2Ti", 2 << 20)):
            [container] = pod_of(render({"lake": {**LAKE, "resources": {"limits": {"memory": limit}}}}), "Deployment")["containers"]
            self.assertIn(f"--memory={expected}MiB", container["command"])

    def test_its_file_names_the_mounted_secrets(self) -> None:
        objects = render(EXPORTERS["lake-secured"])
        [config] = of_kind(objects, "ConfigMap")
        remote = {"endpoint": "https://s3.example.com", "virtual_hosted": True, "kms_key": "alias/lake", "region": "eu-west-1"}
        remote |= {"key_file": "/etc/floe/remote-keys/keys", "ca": "/etc/floe/remote-ca/ca.crt"}
        catalog = {**CATALOG, "namespace": "raw", "warehouse": "main", "token_url": OAUTH["tokenUrl"], "client_id": "floe", "scope": "catalog"}
        catalog |= {"client_secret_file": "/etc/floe/catalog-client/client-secret", "ca": "/etc/floe/catalog-ca/ca.crt"}
        self.assertEqual(tomllib.loads(config["data"]["lake.toml"]), {"remote": remote, "catalog": catalog})

        secrets = {"ca": "floe-tls", "remote-keys": "lake-s3", "remote-ca": "ca", "catalog-client": "lake-client", "catalog-ca": "ca"}
        self.assertEqual(mounted_secrets(pod_of(objects, "Deployment")), {f"/etc/floe/{folder}": secret for folder, secret in secrets.items()})

    def test_it_never_gets_the_iam_role_of_the_nodes(self) -> None:
        self.assertEqual(pod_of(render(EXPORTERS["lake-role"]), "Deployment")["serviceAccountName"], "lake")
        self.assertNotIn("serviceAccountName", pod_of(render({**BUCKETS["web-identity"], "lake": S3_LAKE}), "Deployment"))

    def test_it_does_not_run_without_nodes(self) -> None:
        [deployment] = of_kind(render({"replicas": 0, "lake": LAKE}), "Deployment")
        self.assertEqual(deployment["spec"]["replicas"], 0)
        self.assertEqual(of_kind(render({**BUCKETS["keys"], "restore": {"enabled": True}, "lake": LAKE}), "Deployment"), [])

    def test_the_reused_values_of_an_older_release_get_the_same_defaults(self) -> None:
        missing = dict.fromkeys(["interval", "retention", "schemas", "userSecretName", "remote", "serviceAccountName", "catalog", "resources", "extraArgs"])
        self.assertEqual(render({"lake": missing | LAKE}), render({"lake": LAKE}))
        self.assertEqual(render({"lake": None}), render({}))


class Restore(unittest.TestCase):
    def test_the_job_runs_alone_as_the_first_node_on_a_claim_that_outlives_it(self) -> None:
        restore = {"enabled": True, "cluster": "ab" * 16, "at": "2026-03-01T12:00:00Z", "dryRun": True, "acceptLoss": True, "noVerify": True}
        objects = render({**BUCKETS["web-identity"], **SECURED, "restore": restore})
        [nodes] = of_kind(objects, "StatefulSet")
        [claim] = of_kind(objects, "PersistentVolumeClaim")
        job, node = pod_of(objects, "Job"), pod_of(objects)

        self.assertEqual(nodes["spec"]["replicas"], 0)
        self.assertEqual(job["containers"][0]["command"][1:], ["restore", f"--cluster={'ab' * 16}", "--at=2026-03-01T12:00:00Z", "--dry-run", "--accept-loss", "--no-verify"])
        self.assertEqual(job["serviceAccountName"], node["serviceAccountName"])
        self.assertEqual(job["volumes"], [{"name": "data", "persistentVolumeClaim": {"claimName": "data-floe-0"}}, *node["volumes"]])
        self.assertEqual(job["containers"][0]["volumeMounts"], node["containers"][0]["volumeMounts"])
        self.assertEqual(job["containers"][0]["env"], [variable for variable in node["containers"][0]["env"] if variable["name"] != "FLOE_PRESTOP_WHILE_RESOLVES"])

        self.assertEqual(claim["metadata"]["name"], "data-floe-0")
        self.assertEqual(claim["metadata"]["annotations"], {"helm.sh/resource-policy": "keep"})
        self.assertEqual(claim["spec"], nodes["spec"]["volumeClaimTemplates"][0]["spec"])

    def test_an_upgrade_never_restores(self) -> None:
        values = BUCKETS["keys"]
        with self.assertRaisesRegex(AssertionError, "applies only to helm install"):
            render({**values, "restore": {"enabled": True}}, is_upgrade=True)

        for restore in (None, {"cluster": "ab" * 16}):
            self.assertEqual(render({**values, "restore": restore}, is_upgrade=True), render(values, is_upgrade=True))
