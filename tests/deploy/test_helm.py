"""Installing, correcting, restoring and uninstalling a release, with Helm, Kubernetes' own controllers and real nodes."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

from launcher.cluster import until

from .chart import BUCKETS, IMAGE, NAMESPACE, SMALL, Values
from .container import build_image
from .control_plane import CORE, ControlPlaneTest
from .kubelet import Kubelet
from .tools import ROOT, floe_binary, run

JOBS = f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs"
STATEFUL_SETS = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets"
CLAIMS = f"{CORE}/persistentvolumeclaims"
# A stop hook that uses up this time is recorded as a fault.
GOOD: Values = {"settings": SMALL, "stopTimeoutSeconds": 40}
WRONG_IMAGE: Values = {**GOOD, "image": {"repository": "floe", "tag": "missing"}}
WRONG_SETTING: Values = {**GOOD, "settings": {"topics.default_partitions": "many"}}
REFUSED: Values = {**GOOD, "tolerations": [{"key": "dedicated", "operator": "exists"}]}
WAIT = ("--wait", "--wait-for-jobs", "--timeout=2m")
BACKED_UP: Values = {**GOOD, **BUCKETS["folder"], "remote": {"url": "/mnt/bucket", "newTopics": True}, "replicas": 1, "seedNodes": 1}


class KubeletTest(ControlPlaneTest):
    def setUp(self) -> None:
        super().setUp()
        self.start_component("kube-controller-manager", "--controllers=statefulset,job,garbagecollector,pvc-protection,disruption")
        self.kubelet = Kubelet(self, {"floe:current": build_image(floe_binary(), self.directory / "image")})
        self.addCleanup(self.kubelet.close)

    def tearDown(self) -> None:
        self.assertEqual(self.kubelet.faults, [])

    def floe(self, *arguments: str) -> str:
        return self.kubelet.nodes["floe-0"].container.execute("floe", *arguments, "--local", "/var/lib/floe")


class Releases(KubeletTest):
    def install_with_topic(self) -> None:
        self.install(GOOD, *WAIT)
        self.floe("topic", "create", "orders")

    def reinstall(self, deletes_claims: bool, fails_first: bool = False) -> None:
        """Starts the installation while all old pods still run."""
        self.kubelet.may_terminate.clear()
        self.helm("uninstall", "floe")
        if deletes_claims:
            self.assertEqual(self.request(CLAIMS, method="DELETE")[0], 200)

        if fails_first:
            with self.assertRaisesRegex(AssertionError, "pre-install"):
                self.install(WRONG_IMAGE, "--timeout=3s")
            until(lambda: not self.items(JOBS), "the failed hook is deleted")

        with ThreadPoolExecutor() as pool:
            installation = pool.submit(self.install, GOOD, *WAIT)
            until(lambda: any(job["status"].get("active") or job["status"].get("succeeded") for job in self.items(JOBS)), "a Job has started")
            self.assertEqual(self.items(STATEFUL_SETS), [])
            self.kubelet.may_terminate.set()
            installation.result()

    def test_an_upgrade_corrects_a_wrong_image_and_a_wrong_setting(self) -> None:
        with self.assertRaisesRegex(AssertionError, "deadline exceeded"):
            self.install(WRONG_IMAGE, "--wait", "--timeout=3s")
        until(lambda: len(self.pods()) == 4, "the nodes and the Job have pods")

        self.install(WRONG_SETTING)
        until(lambda: sorted(self.kubelet.faults) == [f"floe-{ordinal} has exited" for ordinal in range(3)], "every node has refused the setting")
        self.kubelet.faults.clear()

        self.install_with_topic()

        # The next upgrade is an ordinary one.
        nodes = dict(self.kubelet.nodes)
        self.install(GOOD, *WAIT)
        self.assertEqual(self.kubelet.nodes, nodes)
        self.assertEqual(self.items(JOBS), [])

    def test_an_upgrade_corrects_values_that_the_api_server_has_refused(self) -> None:
        self.assertRaisesRegex(AssertionError, "Unsupported value", self.install, REFUSED)
        self.install(WRONG_IMAGE)
        until(lambda: len(self.pods()) == 4, "the nodes and the Job have pods")

        # This correction fails after it has deleted the StatefulSet.
        self.assertRaisesRegex(AssertionError, "Unsupported value", self.install, REFUSED)
        self.install_with_topic()

    def test_an_upgrade_corrects_a_stateful_set_that_has_neither_pods_nor_the_job(self) -> None:
        metadata = {"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
        self.assertEqual(self.request("/api/v1/namespaces", {"metadata": metadata})[0], 201)
        self.install(GOOD | {"initJob": False, "podSecurityContext": {"runAsNonRoot": False}})
        until(lambda: bool(self.items(CLAIMS)), "the controller has tried to create a pod")
        self.assertEqual(self.pods(), [])

        self.install_with_topic()

    def test_an_upgrade_corrects_an_installation_that_failed_while_it_waited_for_old_pods(self) -> None:
        self.install_with_topic()
        self.reinstall(deletes_claims=True, fails_first=True)
        self.assertNotIn("orders", self.floe("topic", "list"))

    def test_a_correction_refuses_to_change_the_storage_of_existing_claims(self) -> None:
        storage = {"className": "typo", "size": "5.5Gi"}
        self.install(WRONG_IMAGE | {"storage": storage})
        until(lambda: len(self.pods()) == 4, "the nodes and the Job have pods")

        for change in ({"className": "fast"}, {"className": ""}, {"size": "6Gi"}):
            with self.assertRaisesRegex(AssertionError, "delete pvc data-floe-0 data-floe-1 data-floe-2"):
                self.install(GOOD | {"storage": storage | change})
        self.assertNotIn("WARNING", self.install(WRONG_IMAGE | {"storage": storage}))

    def test_an_upgrade_adopts_orphaned_pods(self) -> None:
        self.install_with_topic()
        self.install(GOOD)
        nodes = dict(self.kubelet.nodes)
        self.request(f"{STATEFUL_SETS}/floe", {"propagationPolicy": "Orphan"}, "DELETE")
        until(lambda: not self.items(STATEFUL_SETS), "the StatefulSet is deleted")

        self.assertIn("keep their class and size", self.install(GOOD | {"storage": {"size": "40Gi"}}, *WAIT))
        self.assertEqual(self.kubelet.nodes, nodes)
        self.assertIn("orders", self.floe("topic", "list"))

    def test_an_upgrade_creates_no_cluster_if_a_node_that_is_no_seed_may_have_one(self) -> None:
        sizes = {"replicas": 2, "seedNodes": 1}
        self.install(WRONG_IMAGE | sizes)
        until(lambda: len(self.pods()) == 3, "the nodes and the Job have pods")

        with self.assertRaisesRegex(AssertionError, "helm -n kafka uninstall floe.*initJob=false"):
            self.install(GOOD | sizes, *WAIT)

        notes = self.install(WRONG_IMAGE | sizes | {"initJob": False})
        self.assertRegex(notes, "(?s)delete pod.*floe cluster init")
        self.assertEqual(self.items(JOBS), [])

        # The claim alone is reason enough.
        self.request(f"{STATEFUL_SETS}/floe", method="DELETE")
        until(lambda: not self.pods(), "all pods have stopped")
        self.assertIn("floe cluster init", self.install(GOOD | sizes))
        self.assertEqual(self.items(JOBS), [])

        until(lambda: len(list(self.directory.glob("claim-*/*.key"))) == 2, "the nodes run")
        self.floe("cluster", "init", "--wait", "2m")
        until(lambda: all(node.is_ready for node in self.kubelet.nodes.values()), "all pods are ready")

    def test_an_upgrade_creates_no_cluster_once_the_job_has_succeeded(self) -> None:
        self.install_with_topic()
        for node in self.kubelet.nodes.values():
            node.ignore_probes()
            node.is_ready = False
        until(lambda: "readyReplicas" not in self.items(STATEFUL_SETS)[0]["status"], "no pod is ready")
        [before] = self.items(STATEFUL_SETS)

        self.install(GOOD)
        self.assertEqual(self.items(STATEFUL_SETS)[0]["metadata"]["uid"], before["metadata"]["uid"])
        self.assertEqual(self.items(JOBS), [])

    def test_an_installation_right_after_uninstalling_continues_on_the_old_claims(self) -> None:
        self.install_with_topic()
        self.reinstall(deletes_claims=False)
        self.assertIn("orders", self.floe("topic", "list"))

    def test_an_installation_right_after_deleting_the_claims_creates_a_new_cluster(self) -> None:
        self.install_with_topic()
        self.reinstall(deletes_claims=True)
        self.assertNotIn("orders", self.floe("topic", "list"))

    def test_scaling_to_zero_waits_for_no_turn(self) -> None:
        self.install_with_topic()
        self.install({**GOOD, "replicas": 0})
        until(lambda: not self.pods(), "all pods have stopped")

        self.install(GOOD, *WAIT)
        self.assertIn("orders", self.floe("topic", "list"))


class Restores(KubeletTest):
    def setUp(self) -> None:
        super().setUp()
        self.assertEqual(self.request("/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})[0], 201)
        claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        self.assertEqual(self.request(CLAIMS, {"metadata": {"name": "bucket"}, "spec": claim})[0], 201)

        self.values = self.directory / "values.yaml"
        self.values.write_text(json.dumps(IMAGE | BACKED_UP))

    def run_manual(self, verb: str, cluster: str = "", options: str = "") -> None:
        """Runs the manual's command with this verb. The model of the kubelet cannot serve `kubectl logs`."""
        section = (ROOT / "docs" / "tiered-storage.md").read_text().partition("## Restore under Helm")[2]
        block = re.findall(r"```sh\n(.*?)\n```", section, re.DOTALL)[0]
        [line] = [line for line in block.splitlines() if f" {verb} " in line]

        line = line.replace("values.yaml", str(self.values)).replace("=ID", f"={cluster}")
        environment = [f"KUBECONFIG={self.kubeconfig}", f"KUBECACHEDIR={self.directory / 'cache'}"]
        run("env", "-C", ROOT, *environment, "sh", "-c", f"exec {line} {options}")

    def assert_upgrade_is_refused(self, message: str) -> None:
        [before] = self.items(JOBS)
        with self.assertRaisesRegex(AssertionError, message):
            self.run_manual("upgrade", options="--timeout=5s")

        self.assertEqual([job["metadata"]["uid"] for job in self.items(JOBS)], [before["metadata"]["uid"]])
        self.assertEqual(self.items(STATEFUL_SETS)[0]["spec"]["replicas"], 0)

    def uninstall(self) -> None:
        self.helm("uninstall", "floe")
        self.request(f"{CLAIMS}/data-floe-0", method="DELETE")
        until(lambda: not self.pods() and len(self.items(CLAIMS)) == 1, "only the bucket remains")

    def back_up_and_lose_a_cluster(self) -> str:
        self.install(BACKED_UP, *WAIT)
        self.floe("topic", "create", "orders")
        self.floe("remote", "backup")
        self.uninstall()

        [backups] = self.directory.glob("claim-*/*/backups")
        return backups.parent.name

    def test_an_upgrade_is_refused_while_the_job_runs(self) -> None:
        self.run_manual("install", "ab" * 16, "--set image.tag=missing")
        until(lambda: bool(self.pods()), "the Job has a pod")
        self.assert_upgrade_is_refused("has not finished.*kubectl -n kafka wait job/floe-restore")

    def test_an_upgrade_is_refused_after_a_failure(self) -> None:
        self.run_manual("install", "ab" * 16)
        self.run_manual("wait")
        self.assert_upgrade_is_refused("has failed.*logs job/floe-restore.*uninstall floe.*delete pvc data-floe-0")

    def test_an_upgrade_starts_the_nodes_after_a_restore_but_not_after_a_listing_or_a_dry_run(self) -> None:
        cluster = self.back_up_and_lose_a_cluster()
        for chosen, options, message in (("", "", "only listed"), (cluster, "--set restore.dryRun=true", "only a dry run")):
            self.run_manual("install", chosen, options)
            self.run_manual("wait")
            self.assert_upgrade_is_refused(message)
            self.uninstall()

        for verb in ("install", "wait", "upgrade"):
            self.run_manual(verb, cluster)
        self.assertIn("orders", self.floe("topic", "list"))

        # A rollback repeats the Job, which leaves the volume alone.
        self.helm("rollback", "floe", "1")
        self.run_manual("wait")
        until(lambda: len(self.pods()) == 1, "the node has stopped")
        self.assert_upgrade_is_refused("rollback.*delete job floe-restore")

        self.request(f"{JOBS}/floe-restore", {"propagationPolicy": "Background"}, "DELETE")
        self.run_manual("upgrade")
        self.assertIn("orders", self.floe("topic", "list"))
