"""A Service as a TCP proxy on the router, with the kubelet's readiness probes."""

import contextlib
import math
import select
import socket
import threading
import time
from collections.abc import Sequence

from namespaces import ROUTER_IP

from .chart import Manifest
from .pod import Pod

# Kubernetes' default.
FAILURE_THRESHOLD = 3


class Service:
    """Sends the connections of each port to the endpoints in turn. `turns` has each port's next one."""

    def __init__(self, name: str, manifest: Manifest, pods: Sequence[Pod]) -> None:
        spec = manifest.get("Service", name)["spec"]
        self._includes_unready = spec.get("publishNotReadyAddresses", False)
        self._probe = manifest.pod_spec["containers"][0]["readinessProbe"]
        self._pods = pods
        # The number of consecutive failures. It is infinite until a pod has been ready.
        self._failed_probes = dict.fromkeys(pods, math.inf)
        self.turns = {port["port"]: 0 for port in spec["ports"]}

        threading.Thread(target=self._keep_probing, daemon=True).start()
        for port in self.turns:
            threading.Thread(target=self._accept, args=(socket.create_server((ROUTER_IP, port)), port), daemon=True).start()

    def endpoints(self) -> list[Pod]:
        threshold = self._probe.get("failureThreshold", FAILURE_THRESHOLD)
        return [pod for pod in self._pods if pod.exists and (self._includes_unready or self._failed_probes[pod] < threshold)]

    def _keep_probing(self) -> None:
        while True:
            for pod in self._pods:
                if not pod.exists:
                    self._failed_probes[pod] = math.inf
                elif pod.probe(self._probe["httpGet"]["path"])[0] == 200:
                    self._failed_probes[pod] = 0
                else:
                    self._failed_probes[pod] += 1
            time.sleep(self._probe["periodSeconds"])

    def _accept(self, listener: socket.socket, port: int) -> None:
        while True:
            client, _ = listener.accept()
            turn = self.turns[port]
            self.turns[port] += 1
            if endpoints := self.endpoints():
                address = (endpoints[turn % len(endpoints)].host.ip, port)
                threading.Thread(target=_forward, args=(client, address), daemon=True).start()
            else:
                client.close()


def _forward(client: socket.socket, address: tuple[str, int]) -> None:
    with contextlib.suppress(OSError), client, socket.create_connection(address) as server:
        others = {client: server, server: client}
        while True:
            for source in select.select(list(others), [], [])[0]:
                if not (data := source.recv(1 << 16)):
                    return
                others[source].sendall(data)
