"""Kubernetes' own API server, controllers and scheduler, with etcd, in a network namespace that has only loopback."""

import contextlib
import http.client
import json
import secrets
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from namespaces import Host
from testkit import TIMEOUT_S, Server, eventually

from .commands import run
from .network import SERVICES

ADDRESS = "127.0.0.1:6443"
ZONE_LABEL = "topology.kubernetes.io/zone"
# Only the spread constraint keeps a second pod out of the first zone.
HOST_ZONES = {"a1": "a", "a2": "a", "a3": "a", "a4": "a", "a5": "a", "b1": "b", "b2": "b", "c1": "c"}
CONTROLLERS = "statefulset,endpointslice,disruption,persistentvolume-binder,pvc-protection,garbagecollector"
VOLUME_COUNT = 24


class ControlPlane:
    def __init__(self, work: Path) -> None:
        self._token = secrets.token_hex(16)
        self._authority = work / "apiserver/apiserver.crt"
        self._kubeconfig = work / "kubeconfig"
        self._host = Host(127)
        with self._host.entered():
            run("ip", "link", "delete", "eth0")
            self._start(work)

        for name, zone in HOST_ZONES.items():
            self._add_host(name, zone)
        for number in range(VOLUME_COUNT):
            volume = {"capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": f"/unused/{number}"}}
            self.create("/api/v1/persistentvolumes", {"metadata": {"name": f"volume-{number}"}, "spec": volume})

    def _start(self, work: Path) -> None:
        Server("etcd", ["etcd", "--data-dir", work / "etcd"], [2379]).start()

        (work / "tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        key = work / "service-accounts.key"
        run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", key)
        options = {
            "etcd-servers": "http://127.0.0.1:2379",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "cert-dir": self._authority.parent,
            "token-auth-file": work / "tokens.csv",
            "service-account-issuer": "https://kubernetes.default.svc",
            "service-account-key-file": key,
            "service-account-signing-key-file": key,
            "service-cluster-ip-range": SERVICES,
            # No controller would remove the taint of a new host.
            "disable-admission-plugins": "TaintNodesByCondition",
            # It copies the zone label from a host to its pods, and is the default from 1.35 on.
            "feature-gates": "PodTopologyLabelsAdmission=true",
        }
        command = ["kube-apiserver", *(f"--{name}={value}" for name, value in options.items())]
        Server("kube-apiserver", command, [6443], ready=lambda: self.request("GET", "/readyz")[0] == 200).start(3 * TIMEOUT_S, 0.5)

        kubeconfig = {
            "clusters": [{"name": "test", "cluster": {"server": f"https://{ADDRESS}", "certificate-authority": str(self._authority)}}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self._kubeconfig.touch(0o600)
        self._kubeconfig.write_text(json.dumps(kubeconfig))

        common = [f"--kubeconfig={self._kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        # Streaming lists need a newer etcd.
        controllers = [f"--controllers={CONTROLLERS}", "--feature-gates=WatchListClient=false"]
        Server("kube-controller-manager", ["kube-controller-manager", *common, *controllers]).start()
        Server("kube-scheduler", ["kube-scheduler", *common]).start()

    def _add_host(self, name: str, zone: str) -> None:
        resources = {"cpu": "8", "memory": "32Gi", "pods": "100"}
        status = {"capacity": resources, "allocatable": resources, "conditions": [{"type": "Ready", "status": "True"}]}
        self.create("/api/v1/nodes", {"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE_LABEL: zone}}, "status": status})

    def request(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        context = ssl.create_default_context(cafile=self._authority)
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"authorization": f"Bearer {self._token}", "content-type": content_type}
        with self._host.entered(), contextlib.closing(http.client.HTTPSConnection(ADDRESS, context=context, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        return response.status, json.loads(text) if text.startswith("{") else text

    def get(self, path: str) -> Any:
        status, body = self.request("GET", path)
        if status != 200:
            raise LookupError(f"WRONG: GET {path}: {status} {body}")
        return body

    def create(self, path: str, body: object) -> None:
        status, response = self.request("POST", path, body)
        if status != 201:
            raise AssertionError(f"WRONG: POST {path}: {status} {response}")

    def run(self, program: str, namespace: str, *arguments: object, stdin: str = "") -> str:
        """Runs kubectl or helm."""
        with self._host.entered():
            return run(program, "--kubeconfig", self._kubeconfig, "--namespace", namespace, *arguments, stdin=stdin)


class Namespace:
    """A namespace that enforces the Pod Security Standard `restricted`."""

    def __init__(self, api: ControlPlane, name: str) -> None:
        self.api = api
        self.name = name
        self.path = f"/api/v1/namespaces/{name}"
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ["enforce", "warn"]}
        api.create("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        api.create(f"{self.path}/serviceaccounts", {"metadata": {"name": "default"}, "automountServiceAccountToken": False})

    def kubectl(self, *arguments: object, stdin: str = "") -> str:
        return self.api.run("kubectl", self.name, "--warnings-as-errors", *arguments, stdin=stdin)

    def helm(self, *arguments: object, values: Mapping[str, object]) -> str:
        return self.api.run("helm", self.name, *arguments, "--values", "-", stdin=json.dumps(values))

    def create_secret(self, name: str, values: Mapping[str, str]) -> None:
        self.api.create(f"{self.path}/secrets", {"metadata": {"name": name}, "stringData": values})

    def pods(self) -> dict[str, Any]:
        return {pod["metadata"]["name"]: pod for pod in self.api.get(f"{self.path}/pods")["items"]}

    def stateful_set(self) -> Any:
        return self.api.get(f"/apis/apps/v1/namespaces/{self.name}/statefulsets/diwan")

    def wait_for_rollout(self) -> None:
        def is_complete(stateful_set: Any) -> bool:
            status = stateful_set["status"]
            counts = [status.get(key) for key in ["replicas", "readyReplicas", "updatedReplicas"]]
            return status.get("observedGeneration") == stateful_set["metadata"]["generation"] and counts == [stateful_set["spec"]["replicas"]] * 3

        eventually(f"the rollout in {self.name} is complete", self.stateful_set, is_complete, timeout_s=5 * TIMEOUT_S, interval_s=1)
