#!/usr/bin/env python3
"""Measures the time until all managed proxies serve a new file, and counts the requests that fail meanwhile.

Each proxy has one client, which sends a request through it to a discovered host every 50 ms. The proxies share one file,
so each listens on a Unix socket in its own directory.
"""
import argparse
import http.client
import json
import socket
import statistics
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "testkit/python"))
from testkit import Node, Server, eventually, free_port, http_request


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


def measure_rollout(node: Node, clients: list[Client], version: str) -> float:
    started = time.monotonic()
    publish(node, version)
    eventually(f"all proxies serve version {version}", lambda: all(version in client.first_seen for client in clients))
    return max(client.first_seen[version] for client in clients) - started


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("diwan", help="the binary")
    parser.add_argument("--proxies", type=int, default=50)
    parser.add_argument("--rounds", type=int, default=11)
    args = parser.parse_args()

    with tempfile.TemporaryDirectory() as work, ExitStack() as processes:
        nacos = f"127.0.0.1:{free_port(1000)}"
        node = processes.enter_context(Node(args.diwan, work, f'[config]\nnacos = "{nacos}"', roles=["config", "registry"]))
        registration = f"/nacos/v1/ns/instance?serviceName=app&ephemeral=false&ip={node.admin.replace(':', '&port=')}"
        eventually("the host is registered", lambda: http_request(nacos, "POST", registration)[0] == 200, ignore=(OSError,))
        publish(node, "first")

        clients = []
        for number in range(args.proxies):
            directory = Path(tempfile.mkdtemp(dir=work))
            command = [node.binary, "mesh", "--node", nacos, "--group", "edge", "--name", number]
            processes.enter_context(Server(f"proxy {number}", command, cwd=directory))
            clients.append(eventually("the proxy listens", partial(Client, directory / "socket"), ignore=(OSError,)))
        for client in clients:
            client.start()

        times_ms = []
        for number in range(args.rounds):
            time.sleep(1)
            times_ms.append(1000 * measure_rollout(node, clients, str(number)))

        for client in clients:
            assert client.is_alive(), "a connection was closed"
            client.stopped.set()
            client.join()
        statuses = [status for client in clients for status in client.statuses]
        print(f"{node.get('/registry/v1/proxies')['total']} proxies: median {statistics.median(times_ms):.0f} ms, slowest {max(times_ms):.0f} ms")
        print(f"{len(statuses) - statuses.count(200)} of {len(statuses)} requests failed")


if __name__ == "__main__":
    main()
