"""An installation of the chart, with its clients and the invariants that have been broken."""

import enum
import functools
import random
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from namespaces import ROUTER_IP
from testkit import TIMEOUT_SCALE, eventually, eventually_equal, http_request

from .applications import CLIENT_VERSIONS, NAME, PASSWORD, USER, Applications
from .chart import NAMESPACE, Manifest
from .pod import Pod, Sandbox
from .service import Service

REPLICAS_MAX = 5
VALUE = "limit=1"
INSTANCE_PORT = 3306
INSTANCE = f"{ROUTER_IP}:{INSTANCE_PORT}"
# The shortest lease. Instances that only the registry's journal has are dropped after it.
LEASE_S = 5


class Invariant(enum.Enum):
    STARTS = "a starting application reads its configuration and the instances, or gets an error"
    SERVICES = "no Service for clients leads to a pod that waits to be added"
    PORTS = "a node that is not a member refuses connections on every client port"
    INSTANCES = "no list lacks a persistent instance"
    TOKEN = "a node whose token a majority rejects closes its ports, and reports why"
    MEMBERS = "the voters follow `replicas`, which cannot drop below them"
    LEADERS = "the leaders spread out, except for those that an operator has chosen"
    XA = "an XID fits into XA's 64 bytes"


class Release:
    def __init__(self, binary: Path, chart: Path, work: Path, rng: random.Random) -> None:
        self.rng = rng
        self.token = "cluster-token-of-tests"
        self.violations: dict[Invariant, str] = {}
        self._binary = binary
        self._chart = chart
        self._volumes = work / "volumes"
        self._volumes.mkdir()
        subprocess.run(["mount", "--types", "tmpfs", "volumes", self._volumes], check=True)

        self.pods = [Pod(ordinal, binary, self._volumes, work) for ordinal in range(REPLICAS_MAX)]
        self.members = self.pods[:3]
        self.manifest = self.render(len(self.members))
        _resolve_names(self.pods, work / "hosts")

        self.discovery = Service("diwan-discovery", self.manifest, self.pods)
        self.applications = Applications(rng.choice(CLIENT_VERSIONS), work)
        # The health checks of the persistent instance connect to this socket.
        self._instance = socket.create_server((ROUTER_IP, INSTANCE_PORT), backlog=4096)

    def render(self, replicas: int, *, auto_join: bool = False, **values: object) -> Manifest:
        settings: dict[str, Any] = {
            "wal": {"segment_bytes": 16 << 20},
            "raft": {"election_timeout_ms": int(2000 * TIMEOUT_SCALE)},
            "registry": {"lease_ms": LEASE_S * 1000},
        }
        if auto_join:
            settings["cluster"] = {"auto_join": True}
        return Manifest(self._chart, {"replicas": replicas, "settings": settings, **values})

    def install(self) -> None:
        self.start(self.members)
        self.wait_until_healthy()

        first = self.members[0]
        first.diwan("user", "put", USER, "--role", "admin", stdin=PASSWORD)
        first.diwan("config", "put", f"DEFAULT_GROUP/{NAME}", "-", stdin=VALUE)
        instance = {"serviceName": NAME, "ip": ROUTER_IP, "port": str(INSTANCE_PORT), "ephemeral": "false"}
        eventually_equal("the registration", lambda: self.call_nacos(first, "POST", "ns/instance", **instance), (200, "ok"))
        for pod in self.members:
            eventually_equal(f"the instances on {pod}", functools.partial(self.list_instances, pod), [INSTANCE])

    def start(self, pods: Sequence[Pod]) -> None:
        for pod in pods:
            pod.start(self.manifest, self.token)

    def wait_until_healthy(self) -> None:
        """Waits until the members are ready, are the only voters, and are the endpoints of the Service."""

        def describe() -> tuple[list[str], set[str]]:
            status = self.members[0].cluster_status()
            return status["troubles"], {node["node"] for node in status["nodes"]}

        for pod in self.members:
            eventually(f"{pod} is ready", functools.partial(pod.probe, "/readyz"), lambda response: response[0] == 200, interval_s=0.3)
        eventually_equal("the problems and the voters", describe, ([], {pod.member for pod in self.members}), interval_s=0.5, ignore=(OSError,))
        eventually("the Service has the members", lambda: set(self.members) <= set(self.discovery.endpoints()))

    def run_hook(self, manifest: Manifest) -> tuple[int, str]:
        """Runs the pod that precedes an upgrade, and returns its exit status and output."""
        sandbox = Sandbox("diwan-check", manifest.get("Pod", "diwan-check")["spec"], manifest, self._volumes / "check", self.token)
        result = subprocess.run([self._binary, *sandbox.arguments], capture_output=True, text=True, env=sandbox.environment)
        return result.returncode, result.stdout + result.stderr

    def call_nacos(self, pod: Pod, method: str, path: str, **query: str) -> tuple[int, Any]:
        """Logs in, and sends one request to a pod. The status is 0 if the connection fails."""
        address = f"{pod.host.ip}:8848"
        try:
            status, session = http_request(address, "POST", f"/nacos/v1/auth/login?{urlencode({'username': USER, 'password': PASSWORD})}")
            if status != 200:
                return status, session
            return http_request(address, method, f"/nacos/v1/{path}?{urlencode(query | {'accessToken': session['accessToken']})}")
        except OSError as error:
            return 0, error

    def list_instances(self, pod: Pod) -> list[str] | None:
        """Returns `None` if the pod responds with an error, after which a client keeps its last list."""
        status, body = self.call_nacos(pod, "GET", "ns/instance/list", serviceName=NAME)
        return [f"{host['ip']}:{host['port']}" for host in body["hosts"]] if status == 200 else None

    def require(self, invariant: Invariant, condition: object, detail: str) -> None:
        """Records the first violation of each invariant. The run continues, because one fault can break several."""
        if not condition:
            self.violations.setdefault(invariant, detail)


def _resolve_names(pods: Sequence[Pod], hosts: Path) -> None:
    lines = [f"{pod.host.ip} {pod.name}.diwan-nodes {pod.name}.diwan-nodes.{NAMESPACE}.svc.cluster.local" for pod in pods]
    hosts.write_text("\n".join(["127.0.0.1 localhost", f"{ROUTER_IP} {socket.gethostname()}", *lines, ""]))
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
