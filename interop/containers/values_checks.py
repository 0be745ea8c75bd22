"""Submits the chart to the API server with each of its options, and lets the node check the rendered settings."""

import functools
import json
from pathlib import Path
from typing import Any

from testkit import eventually

from .clients import CLUSTER_TOKEN, JOB_TOKEN, issue_certificates
from .commands import REPOSITORY, expect, failing, passed
from .control_plane import ControlPlane, Namespace
from .network import Network
from .runtime import Image
from .workers import Workers

CHART = REPOSITORY / "deploy/helm"
TLS_FILES = {"certificate": "/secrets/certificate/tls.crt", "key": "/secrets/certificate/tls.key"}

VALID_VALUES: dict[str, dict[str, Any]] = {
    "defaults": {},
    "single": {"replicas": 1, "placement": {"onePodPerHost": False}, "settings": {"bind": "::"}, "console": {"tlsSecret": "certificate"}},
    "node-ports": {
        "external": {"serviceType": "NodePort", "pods": [{"host": "10.1.0.1", "firstNodePort": port} for port in [30100, 30200, 30300]]},
        "networkPolicy": {"enabled": True},
        "securityContext": {"platformAssignsIds": True},
        "settings": {"cluster": {"auto_join": True}},
    },
    "everything": {
        "image": {"pullPolicy": "Always", "pullSecrets": ["registry"]},
        "replicas": 5,
        "clusterDomain": "example.test",
        "secrets": {"clusterToken": "nodes", "jobToken": "jobs", "firstUser": "first", "mounted": ["certificate"]},
        "settings": {
            "security": TLS_FILES | {"tls_only_except": ["tx.http"], "proxy_protocol_from": ["10.1.0.0/24"]},
            "tls": TLS_FILES | {"ca": "/secrets/certificate/ca.crt"},
            "observe": {"bytes_max": 10_000_000_000, "cors_origins": ['https://a.example/?b="c"&d']},
            "log": {"format": None},
        },
        "console": {"tlsSecret": "certificate", "serviceType": "LoadBalancer", "serviceAnnotations": {"example.test/internal": "true"}},
        "backup": {"destination": "/backups/diwan", "claimName": "backups", "intervalMinutes": 60, "keep": 48},
        "storage": {"size": "100Gi", "className": "fast", "queue": {"size": "1Ti", "className": "large"}},
        "external": {
            "pods": [{"host": f"diwan-{ordinal}.example.test", "annotations": {"example.test/address": str(ordinal)}} for ordinal in range(6)],
            "sourceRanges": ["192.168.0.0/16"],
        },
        "discovery": {"includeUnreadyPods": True},
        "networkPolicy": {
            "enabled": True,
            "clientsFrom": [{"namespaceSelector": {"matchLabels": {"team": "shop"}}}],
            "monitoringFrom": [{"podSelector": {"matchLabels": {"app": "prometheus"}}}],
            "nodesFrom": [{"ipBlock": {"cidr": "10.2.0.0/16"}}],
        },
        "securityContext": {"pod": {"runAsUser": 20_000_000, "supplementalGroups": [5]}, "container": {"readOnlyRootFilesystem": False}},
        "labels": {"team": "platform"},
        "podLabels": {"sidecar.istio.io/inject": "false"},
        "verifyFrom": "/backups/diwan",
        "placement": {
            "whenZonesAreUneven": "DoNotSchedule",
            "nodeSelector": {"pool": "storage"},
            "tolerations": [{"key": "storage", "operator": "Exists"}],
            "priorityClassName": "system-cluster-critical",
        },
        "serviceAccountName": "default",
        "podAnnotations": {"prometheus.io/scrape": "false"},
        "env": [{"name": "TZ", "value": "Asia/Shanghai"}],
    },
}

INVALID_VALUES: list[tuple[dict[str, Any], str]] = [
    ({"replica": 5}, "replica"),
    ({"replicas": 0}, "replicas"),
    ({"podLabels": {"app": "other"}}, "podLabels"),
    ({"external": {"pods": [{"host": "a"}]}}, "each of the 3 replicas needs one"),
    ({"external": {"pods": [{"host": "a"}] * 3}}, "external.sourceRanges must list"),
    ({"external": {"serviceType": "NodePort", "pods": [{"host": "a"}] * 3}}, "needs firstNodePort"),
    ({"backup": {"destination": "/backups"}}, "backup.claimName must name"),
    ({"backup": {"destination": "/data/backups", "claimName": "backups"}}, "destination"),
]


def check(image: Image, network: Network, work: Path) -> None:
    api = ControlPlane(work)
    workers = Workers(api, {f"diwan:{image.version}": image}, network, work)
    issue_certificates(image.root / "diwan", work, "node")

    for name, values in VALID_VALUES.items():
        namespace = Namespace(api, name)
        create_references(namespace, name, work)
        namespace.helm("install", name, CHART, values=values)

        # The controller has created the pod, so the namespace's standard has admitted it.
        pod = eventually(f"a pod of {name} exists", functools.partial(find_first_node, namespace), interval_s=0.5)
        pod["spec"]["containers"][0]["args"].append("--check-config")
        workers.create_container(pod).run_to_completion()
        passed(f"the API server and the node accept the values `{name}`")

    del pod["spec"]["containers"][0]["securityContext"]
    status, response = api.request("POST", f"{namespace.path}/pods", {"metadata": {"name": "unrestricted"}, "spec": pod["spec"]})
    expect("a pod without the security context", (status, "PodSecurity" in json.dumps(response)), (403, True))
    for values, cause in INVALID_VALUES:
        with failing(cause):
            namespace.helm("install", "invalid", CHART, values=values)
    passed("the standard `restricted` is enforced, and invalid values are rejected")


def find_first_node(namespace: Namespace) -> Any:
    return next((pod for name, pod in namespace.pods().items() if name.endswith("-0")), None)


def create_references(namespace: Namespace, release: str, certificates: Path) -> None:
    for name, token in {f"{release}-diwan-token": CLUSTER_TOKEN, "nodes": CLUSTER_TOKEN, "jobs": JOB_TOKEN}.items():
        namespace.create_secret(name, {"token": token})

    files = {"tls.crt": "node.pem", "tls.key": "node.key", "ca.crt": "ca.pem"}
    namespace.create_secret("certificate", {key: (certificates / name).read_text() for key, name in files.items()})

    claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    namespace.api.create(f"{namespace.path}/persistentvolumeclaims", {"metadata": {"name": "backups"}, "spec": claim})
