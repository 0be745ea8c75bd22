"""Restarts three nodes in turn under stock Nacos and SOFARegistry clients. Their connections must spread out again."""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from namespaces import isolated
from testkit import Node, Server, cluster, eventually, http_request

CLIENT_COUNT = 24
HOSTS = ("127.0.1.1", "127.0.1.2", "127.0.1.3")
SPREAD_TIMEOUT_S = 180
# A node with fewer than 100 connections moves one for each protocol in a round.
ROUND_S = 3

_BUILD = Path(__file__).resolve().parent / "application/target"


def count_connections() -> dict[str, list[int]]:
    return {
        "nacos": [len(http_request(f"{host}:8848", "GET", "/nacos/v2/core/loader/current")[1]) for host in HOSTS],
        "sofa": [int(http_request(f"{host}:9603", "GET", "/api/servers/connectionNum")[1]) for host in HOSTS],
    }


def count_moves(node: Node) -> int:
    lines = http_request(node.admin, "GET", "/metrics")[1].splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith("diwan_clients_moved_total"))


def read_lists(log: Path) -> list[tuple[str, int]]:
    """Returns the subscriber and the size of each list, in the order of their arrival."""
    lines = [line.split() for line in log.read_text().splitlines() if line.startswith("list ")]
    return [(f"{protocol} {client}", int(size)) for _, protocol, client, size in lines]


def wait_for_clients() -> None:
    eventually("all clients are connected", count_connections, lambda counts: all(sum(it) == CLIENT_COUNT for it in counts.values()))


def run(binary: str, directory: Path) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    nodes = [Node(binary, directory / host, f'host = "{host}"', roles=["config", "registry"], address=f"{host}:8701") for host in HOSTS]
    log = directory / "clients.log"
    java = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Duser.home={directory}", "-cp", f"{_BUILD}/application.jar:{_BUILD}/lib/*"]
    clients = Server("clients", [*java, "com.diwan.interop.lanes.ManyClients", str(CLIENT_COUNT), *HOSTS], log_path=log, cwd=directory)

    with cluster(nodes), clients:
        complete = [CLIENT_COUNT] * 2 * CLIENT_COUNT
        eventually("all lists are complete", lambda: list(dict(read_lists(log)).values()), complete.__eq__, timeout_s=SPREAD_TIMEOUT_S)
        first_list = len(read_lists(log))

        for node in nodes:
            node.stop()
            node.start()
            wait_for_clients()
        restarted = time.monotonic()
        print("after the restart:", count_connections())

        def is_spread(counts: dict[str, list[int]]) -> bool:
            return all(min(it) >= CLIENT_COUNT // 8 and max(it) <= CLIENT_COUNT // 2 for it in counts.values())

        eventually("the connections spread out", count_connections, is_spread, timeout_s=SPREAD_TIMEOUT_S, interval_s=1)
        # The instances of a client that has not registered again would disappear within this time.
        time.sleep(12)
        elapsed_s = time.monotonic() - restarted
        moves = [count_moves(node) for node in nodes]
        print(f"after {elapsed_s:.0f} s and {moves} moves:", count_connections())

        assert max(moves) <= 2 * (elapsed_s / ROUND_S + 1), f"WRONG: too many moves: {moves}"
        incomplete = [(subscriber, size) for subscriber, size in read_lists(log)[first_list:] if size != CLIENT_COUNT]
        assert not incomplete, f"WRONG: incomplete lists: {incomplete}"


if os.getpid() != 1:
    sys.exit(subprocess.call(isolated([sys.executable, "-u", "-B", __file__, *sys.argv[1:]])))
with tempfile.TemporaryDirectory() as temporary:
    run(sys.argv[1], Path(temporary))
