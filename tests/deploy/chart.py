"""Renders the Helm chart."""

# mypy: disable-error-code="import-untyped"

import json
from typing import Any

import yaml

from .tools import PACKAGING, run

CHART = PACKAGING / "helm" / "floe"
NAMESPACE = "kafka"
IMAGE = {"image": {"repository": "floe", "tag": "current"}}
Values = dict[str, Any]

# Small journals, because all nodes share one disk.
SMALL = {"storage.journal_size": "64 MiB", "storage.journal_segment_size": "16 MiB", "storage.disk_reserve": "64 MiB"}
SECURED: Values = {"tls": {"secretName": "floe-tls"}, "access": {"closed": True, "firstUserSecretName": "floe-admin"}}
REGISTRY: Values = {"schemaRegistry": {"enabled": True}}
APPS: Values = {
    "enabled": True,
    "keysSecretName": "floe-apps-keys",
    "origins": ["https://shop.example.com"],
    "topics": {"positions": {"assume_default_partitioner": True}, "courier.chat": {}},
    "settings": {"limits.watched_keys": 1000000},
}
# Together with BUCKETS, APP_SERVERS, EXPORTERS and a restore, these values reach every branch of the templates.
VARIANTS: dict[str, Values] = {
    "default": {},
    "single": {"replicas": 1, "seedNodes": 1, "spread": {"hosts": "preferred", "zones": "required"}},
    "node-port": {"external": {"enabled": True, "authentication": ["anonymous"]}},
    "load-balancer": {
        **SECURED,
        **REGISTRY,
        "image": {**IMAGE["image"], "pullSecrets": ["registry"]},
        "external": {
            "enabled": True,
            "type": "LoadBalancer",
            "host": "floe-{ordinal}.example.com",
            "annotations": {"example.com/host": "floe-{ordinal}.example.com"},
            "loadBalancerSourceRanges": ["192.0.2.0/24"],
        },
        "podMonitor": {"enabled": True, "labels": {"release": "prometheus"}, "basicAuthSecretName": "floe-metrics"},
        "settings": {"tls.http": "required", "limits.connections_per_address": 1000000, "http.hosts": ["a.example.com", "b.example.com"]},
        "storage": {"className": "fast"},
        "podAnnotations": {"team": "orders"},
        "nodeSelector": {"disk": "nvme"},
        "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        "priorityClassName": "high",
        "extraVolumes": [{"name": "keys", "secret": {"secretName": "floe-admin"}}],
        "extraVolumeMounts": [{"name": "keys", "mountPath": "/etc/floe/keys", "readOnly": True}],
    },
}
APP_SERVERS: dict[str, Values] = {
    "apps": {"apps": APPS},
    "public-apps": {
        **VARIANTS["load-balancer"],
        "apps": {**APPS, "userSecretName": "floe-apps", "tlsSecretName": "live", "service": {"type": "LoadBalancer", "port": 443, "annotations": {"team": "orders"}}},
    },
}
S3: Values = {"url": "s3://orders/floe", "region": "eu-west-1", "caSecretName": "floe-s3-ca"}
ROLE = {"eks.amazonaws.com/role-arn": "arn:aws:iam::111122223333:role/floe"}
# No test may start a node with an S3 bucket from these values, because it would contact the store or a service that issues credentials.
BUCKETS: dict[str, Values] = {
    "keys": {
        "remote": {
            **S3,
            "endpoint": "https://s3.example.com:9000",
            "virtualHosted": True,
            "kmsKey": "alias/floe",
            "credentials": "file",
            "keySecretName": "floe-s3",
            "newTopics": True,
            "uploadInterval": "1m",
            "backupInterval": "2m",
            "deleteDelay": "7d",
        }
    },
    "plain-http": {"remote": {"url": "s3://orders", "endpoint": "http://s3.example.com", "keySecretName": "floe-s3"}},
    "web-identity": {"remote": {**S3, "credentials": "web-identity"}, "serviceAccount": {"create": True, "annotations": ROLE}},
    "container": {"remote": {**S3, "credentials": "container"}, "serviceAccount": {"name": "existing"}},
    "instance": {"remote": {**S3, "credentials": "instance"}},
    "folder": {
        "remote": {"url": "/mnt/bucket/floe"},
        "extraVolumes": [{"name": "bucket", "persistentVolumeClaim": {"claimName": "bucket"}}],
        "extraVolumeMounts": [{"name": "bucket", "mountPath": "/mnt/bucket"}],
    },
}
LAKE: Values = {"enabled": True, "topics": ["positions", "orders.*"], "to": "/mnt/lake", "claimName": "lake"}
S3_LAKE: Values = {**LAKE, "to": "s3://lake/floe", "claimName": "", "remote": {"keySecretName": "lake-s3"}}
CATALOG: Values = {"url": "https://catalog.example.com/iceberg"}
OAUTH: Values = {"tokenUrl": "https://login.example.com/token", "clientId": "floe", "clientSecretName": "lake-client", "scope": "catalog"}
# No test may start an exporter with a bucket or a catalog from these values either.
EXPORTERS: dict[str, Values] = {
    "lake-volume": {"lake": {**LAKE, "interval": "1m", "retention": "90d", "schemas": {"positions": "positions-value"}}},
    "lake-secured": {
        **VARIANTS["load-balancer"],
        "lake": {
            **S3_LAKE,
            "userSecretName": "floe-lake",
            "remote": {"endpoint": "https://s3.example.com", "virtualHosted": True, "kmsKey": "alias/lake", "region": "eu-west-1", "keySecretName": "lake-s3", "caSecretName": "ca"},
            "catalog": {**CATALOG, **OAUTH, "namespace": "raw", "warehouse": "main", "caSecretName": "ca"},
        },
    },
    "lake-token": {
        "lake": {
            **LAKE,
            "catalog": {**CATALOG, "tokenSecretName": "lake-token"},
            "extraArgs": ["--schema-registry=https://registry.example.com", "--schema-registry-login-file=/etc/floe/registry/login"],
            "extraVolumes": [{"name": "registry", "secret": {"secretName": "registry"}}],
            "extraVolumeMounts": [{"name": "registry", "mountPath": "/etc/floe/registry", "readOnly": True}],
        }
    },
    "lake-role": {
        **BUCKETS["web-identity"],
        "lake": {**S3_LAKE, "remote": {"credentials": "web-identity", "caSecretName": "ca"}, "serviceAccountName": "lake", "catalog": {**CATALOG, "awsService": "glue"}},
    },
}


def render(values: Values, release: str = "floe", is_upgrade: bool = False) -> list[Any]:
    text = run("helm", "template", release, CHART, "--namespace", NAMESPACE, f"--is-upgrade={is_upgrade}", "--values", "-", text=json.dumps(IMAGE | values))
    return [document for document in yaml.safe_load_all(text) if document]


def of_kind(objects: list[Any], kind: str) -> list[Any]:
    return [one for one in objects if one["kind"] == kind]
