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

SECURED: Values = {"tls": {"secretName": "floe-tls"}, "access": {"closed": True, "firstUserSecretName": "floe-admin"}}
# Together, these values reach every branch of the templates.
VARIANTS: dict[str, Values] = {
    "default": {},
    "single": {"replicas": 1, "seedNodes": 1, "spread": {"hosts": "preferred", "zones": "required"}},
    "node-port": {"external": {"enabled": True, "authentication": ["anonymous"]}},
    "load-balancer": {
        **SECURED,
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


def render(values: Values, release: str = "floe", is_upgrade: bool = False) -> list[Any]:
    text = run("helm", "template", release, CHART, "--namespace", NAMESPACE, f"--is-upgrade={is_upgrade}", "--values", "-", text=json.dumps(IMAGE | values))
    return [document for document in yaml.safe_load_all(text) if document]


def of_kind(objects: list[Any], kind: str) -> list[Any]:
    return [one for one in objects if one["kind"] == kind]
