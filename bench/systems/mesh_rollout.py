"""Measures the time until all managed proxies serve a new file. No request may fail meanwhile.

Each proxy has one client, which sends a request through it to a discovered host every 50 ms. The proxies share one file,
so each listens on a Unix socket in its own directory.
"""

import http.client
import json
import socket
import threading
import time
from functools import partial
from pathlib import Path

from runner.benchmark import Run
from runner.results import DIWAN, Figure, Figures
from testkit import Node, Server, eventually, http_request

NACOS_ADDRESS = "127.0.0.1:8848"


class Client(threading.Thread):
    """Records when it first receives each version. It keeps one connection."""

    def __init__(self, path: Path) -> None:
        super().__init__(daemon=True)
        self.connection = http.client.HTTPConnection("127.0.0.1")
        self.connection.auto_open = 0
        self.connection.sock = socket.socket(socket.AF_UNIX)
        self.connection.sock.connect(str(path))
        self.first_seen: dict[str | None, float] = {}
        self.statuses: list[int] = []
        self.stopped = threading.Event()

    def run(self) -> None:
        while not self.stopped.wait(0.05):
            self.connection.request("GET", "/livez")
            response = self.connection.getresponse()
            response.read()
            self.statuses.append(response.status)
            self.first_seen.setdefault(response.getheader("x-version"), time.monotonic())


def publish(node: Node, version: str) -> None:
    route = {"cluster_name": "app", "response_headers_to_add": [{"header": {"key": "x-version", "value": version}}]}
    router = {"router_config_name": "r", "virtual_hosts": [{"domains": ["*"], "routers": [{"route": route}]}]}
    proxy = {"type": "proxy", "config": {"downstream_protocol": "Http1", "router_config_name": "r"}}
    listener = {"network": "unix", "address": "socket", "bind_port": True, "filter_chains": [{"filters": [proxy]}]}
    content = {
        "servers": [{"processor": 1, "routers": [router], "listeners": [listener]}],
        "cluster_manager": {"clusters": [{"name": "app", "type": "REGISTRY", "service": "app"}]},
    }
    node.call("PUT", "/config/v1/items/public/DIWAN_MESH/edge.yaml", {"content": json.dumps(content)})


def measure_rollout(node: Node, clients: list[Client]) -> Figures:
    time.sleep(1)
    version = str(time.time_ns())
    started = time.monotonic()
    publish(node, version)
    eventually(f"all proxies serve version {version}", lambda: all(version in client.first_seen for client in clients))

    last_seen = max(client.first_seen[version] for client in clients)
    return {Figure("Time until 50 proxies serve a new file", "ms"): (last_seen - started) * 1000}


def measure_rollouts(run: Run) -> None:
    node = run.start_node(["config", "registry"])
    registration = f"/nacos/v1/ns/instance?serviceName=app&ephemeral=false&ip={node.admin.replace(':', '&port=')}"
    eventually("the host is registered", lambda: http_request(NACOS_ADDRESS, "POST", registration)[0] == 200, ignore=(OSError,))
    publish(node, "first")

    clients = []
    for number in range(run.size(50, quick=3)):
        directory = run.directory()
        command = [node.binary, "mesh", "--node", NACOS_ADDRESS, "--group", "edge", "--name", number]
        run.resources.enter_context(Server(f"proxy {number}", command, cwd=directory))
        clients.append(eventually("the proxy listens", partial(Client, directory / "socket"), ignore=(OSError,)))
    for client in clients:
        client.start()

    run.compare("Managed proxies", {DIWAN: partial(measure_rollout, node, clients)})

    for client in clients:
        if not client.is_alive() or set(client.statuses) != {200}:
            raise RuntimeError(f"a connection was closed, or requests have failed: {set(client.statuses)}")
        client.stopped.set()
        client.join()
