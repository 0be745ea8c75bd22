"""Verifies each property that nat_layout.py promises: nat_layout_check.py DIWAN WORK."""

import json
import os
import select
import socket
import subprocess
import sys
import urllib.parse
from pathlib import Path

from namespaces import Host, isolated
from nat_layout import BALANCER_IP, NAT_IP, USER, NatLayout, ZonedHost
from testkit import eventually, http_request, is_listening

IDLE_TIMEOUT_S = 5
NACOS = f"{BALANCER_IP}:8848"


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"WRONG: {what}: expected {expected!r}, got {actual!r}")
    print(f"ok {what}")


def connect(source: Host, destination: Host) -> tuple[socket.socket, socket.socket]:
    """Returns both ends of a new connection."""
    with destination.entered():
        listener = socket.create_server((destination.ip, 0))
    with listener, source.entered():
        return socket.create_connection(listener.getsockname(), timeout=10), listener.accept()[0]


def check_addresses(layout: NatLayout, applications: list[ZonedHost]) -> None:
    sources = {connect(host, layout.balancer_host)[1].getpeername()[0] for host in applications}
    expect("the balancer sees one address for all applications", sources, {NAT_IP})

    node = layout.nodes[0]
    with applications[0].entered():
        expect("an application cannot bypass the balancer", is_listening(8848, node.host.ip), False)
        listener = socket.create_server((applications[0].ip, 0))
    with listener, node.host.entered():
        expect("a node cannot connect to an application", is_listening(listener.getsockname()[1], applications[0].ip), False)


def publish(token: str) -> int:
    query = urllib.parse.urlencode({"dataId": "a", "group": "G", "content": "1", "accessToken": token})
    return http_request(NACOS, "POST", f"/nacos/v1/cs/configs?{query}")[0]


def check_logins(layout: NatLayout, applications: list[ZonedHost]) -> None:
    with applications[0].entered():
        expect("a change without a login is rejected", publish(""), 403)
        login = f"/nacos/v1/auth/login?username={USER}&password={layout.password}"
        # The node that responds may not have applied the new user yet.
        token = eventually("the login succeeds", lambda: http_request(NACOS, "POST", login), lambda response: response[0] == 200)[1]["accessToken"]

    statuses = set()
    for host in applications:
        with host.entered():
            statuses |= {publish(token) for _ in layout.nodes}
    expect("a change with a login is accepted", statuses, {200})

    audits = [json.loads(node.diwan("audit", "--local", "--json"))["changes"] for node in layout.nodes]
    sources = [{change["from"].split(":")[0] for change in changes if change["who"] == USER} for changes in audits]
    expect("each node serves the applications, and sees only the balancer's address", sources, [{BALANCER_IP}] * 3)


def check_time_zones(layout: NatLayout, application: ZonedHost) -> None:
    offset = subprocess.check_output(application.command(["date", "+%z"]), text=True)
    expect("an application is eight hours ahead of UTC", offset.strip(), "+0800")

    environments = [Path(f"/proc/{node.pid}/environ").read_bytes().split(b"\0") for node in layout.nodes]
    expect("the nodes use UTC", [b"TZ=UTC" in environment for environment in environments], [True] * 3)


def check_idle_connections(layout: NatLayout, applications: list[ZonedHost]) -> None:
    balancer, node = layout.balancer_host, layout.nodes[0].host
    links = [(applications[0], balancer), (balancer, node), (node, layout.nodes[1].host)]
    idle_ends = [end for link in links for end in connect(*link)]
    busy_connections = [connect(*link) for link in links]
    private_client, private_server = connect(*applications)

    def keep_busy_and_watch(seconds: int) -> list[socket.socket]:
        """Returns the idle ends that have received data, FIN or RST."""
        for _ in range(2 * seconds):
            for client, _server in busy_connections:
                client.sendall(b".")
            if readable := select.select(idle_ends, [], [], 0.5)[0]:
                return readable
        return []

    expect("no end of an idle connection is notified", keep_busy_and_watch(IDLE_TIMEOUT_S + 1), [])
    for end in idle_ends:
        end.sendall(b"lost")
    expect("data on it is lost in both directions, without an error", keep_busy_and_watch(2), [])

    def receive_all(client: socket.socket, server: socket.socket) -> bytes:
        client.sendall(b"end")
        client.close()
        server.settimeout(10)
        return server.makefile("rb").read().lstrip(b".")

    expect("a busy connection survives", [receive_all(*ends) for ends in busy_connections], [b"end"] * len(links))
    expect("an idle connection between applications survives", receive_all(private_client, private_server), b"end")


def main() -> None:
    if os.getpid() != 1:
        command = isolated([sys.executable, "-u", "-B", *sys.argv])
        os.execvp(command[0], command)

    with NatLayout(sys.argv[1], Path(sys.argv[2]).absolute(), idle_timeout_s=IDLE_TIMEOUT_S) as layout:
        applications = [layout.add_application_host() for _ in range(2)]
        check_addresses(layout, applications)
        check_logins(layout, applications)
        check_time_zones(layout, applications[0])
        check_idle_connections(layout, applications)


if __name__ == "__main__":
    main()
