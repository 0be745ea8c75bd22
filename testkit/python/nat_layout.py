"""A cluster behind a TCP load balancer, whose applications are behind NAT. It needs `nft` and `haproxy`.

    applications ------ NAT ------ HAProxy ------ three nodes
    10.9.0.64/26     NAT_IP      BALANCER_IP    10.9.0.1 to .3
    Asia/Shanghai                               UTC, logins

- Applications reach the nodes only through the balancer, so a node sees one source address for all of them. A node
  cannot connect to an application, so it cannot run jobs.
- The balancer spreads each default port, such as 8848, over the ready nodes. Some protocols send their clients to a
  particular node, so node N also advertises the balancer's address with its ports raised by N * 10,000.
- A connection that has been idle for `idle_timeout_s` is dropped without FIN or RST. This applies on both sides of the
  balancer and between the nodes. The default of 45 s is shorter than Apollo's long poll.
- Sentinel's dashboard port 8719 is open only with the setting `quota.open`.
- Applications reach each other and the script, at ROUTER_IP, over ordinary links. Run their databases there.

The script must be started through `namespaces.isolated`. nat_layout_check.py verifies these properties.

    with NatLayout(binary, directory) as layout:
        host = layout.add_application_host()
        Server("client", host.command(["java", "Client", f"{BALANCER_IP}:8848", USER, layout.password])).start()
        for node in layout.nodes:
            layout.restart(node)
"""

import contextlib
import csv
import json
import os
import secrets
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

from namespaces import ROUTER_IP, Host, start_router
from testkit import LOOPBACK, TIMEOUT_S, Node, Server, cluster, eventually, http_request

NODE_NETWORK = "10.9.0.0/28"
BALANCER_IP = "10.9.0.32"
APPLICATION_NETWORK = "10.9.0.64/26"
NAT_IP = "10.9.0.200"
APPLICATION_TIME_ZONE = "Asia/Shanghai"
# The name of the applications' user, and of their access key for the queue.
USER = "application"
# Real devices wait for at least a minute. This is only slightly longer than RocketMQ's heartbeat interval of 30 s.
IDLE_TIMEOUT_S = 45

CLIENT_PORTS = [4317, 4318, 7091, 7200, 8080, 8081, 8091, 8719, 8792, 8848, 9090, 9411, 9600, 9603, 9615, 9848, 9876, 10911, 16686, 18730]
_NODE_PORT = 8701
_ADMIN_PORT = 8790
_PROBE_PORT = 8791
_STATISTICS_PORT = 8404

# Connection tracking forgets an idle connection, and then classifies its packets as invalid.
_FIREWALL = f"""
table ip nat_layout {{
    chain translate {{
        type nat hook postrouting priority srcnat
        ip saddr {APPLICATION_NETWORK} ip daddr {BALANCER_IP} snat to {NAT_IP}
    }}
    chain check {{
        type filter hook forward priority filter; policy drop
        ip saddr {APPLICATION_NETWORK} ip daddr {APPLICATION_NETWORK} accept
        ct state invalid drop
        ct state established accept
        ip saddr {APPLICATION_NETWORK} ip daddr {BALANCER_IP} accept
        ip saddr != {APPLICATION_NETWORK} ip daddr != {APPLICATION_NETWORK} accept
    }}
}}
"""

# HAProxy would announce the end of an idle connection, so its own timeouts never expire.
_BALANCER_DEFAULTS = f"""
global
    nbthread 1
    maxconn 1000

defaults
    mode tcp
    balance roundrobin
    timeout connect 10s
    timeout check 10s
    timeout client 1d
    timeout server 1d

listen statistics
    mode http
    bind {BALANCER_IP}:{_STATISTICS_PORT}
    stats uri /

backend readiness
    option httpchk GET /readyz
"""


class ZonedHost(Host):
    """A host with a time zone. Its name is its address, so that a program finds that address without DNS."""

    def __init__(self, number: int, time_zone: str) -> None:
        super().__init__(number)
        self._time_zone = time_zone

    def command(self, words: Iterable[object]) -> list[str]:
        """Returns a command that runs `words` on this host. The program keeps the ID of the started process."""
        enter = ["nsenter", f"--net=/proc/{os.getpid()}/fd/{self._namespace}", "unshare", "--uts"]
        set_name = ["sh", "-c", 'hostname "$0" && exec "$@"', self.ip]
        return [*enter, *set_name, "env", f"TZ={self._time_zone}", *map(str, words)]


class Member(Node):
    """A node on a host of its own. Its admin API is on the loopback address of that host."""

    def __init__(self, binary: str | Path, directory: Path, number: int, settings: str) -> None:
        self.number = number
        self.host = ZonedHost(number, "UTC")
        published_ports = [f"{self.published_port(port)}:{port}" for port in CLIENT_PORTS]
        super().__init__(
            binary,
            directory,
            f'bind = "{self.host.ip}"\nadvertise = "{BALANCER_IP}"\npublished_ports = {json.dumps(published_ports)}\n'
            f'probe.listen = "{self.host.ip}:{_PROBE_PORT}"\n{settings}',
            address=f"{self.host.ip}:{_NODE_PORT}",
            admin=f"{LOOPBACK}:{_ADMIN_PORT}",
            ready=lambda: http_request(f"{self.host.ip}:{_PROBE_PORT}", "GET", "/readyz")[0] == 200,
            log_path=directory / "output.log",
        )
        self.command = self.host.command(self.command)

    def published_port(self, port: int) -> int:
        """Returns the balancer's port that leads to `port` of this node alone."""
        return port + 10_000 * self.number

    def call(self, method: str, path: str, body: object = None) -> Any:
        with self.host.entered():
            return super().call(method, path, body)

    def diwan(self, *arguments: object, stdin: str = "") -> str:
        """Runs the command line on the node's host, and returns its output. Raises an OSError if it fails."""
        command = self.host.command([self.binary, *arguments, "--request-timeout", f"{TIMEOUT_S:.0f}s"])
        result = subprocess.run(command, input=stdin, capture_output=True, text=True)
        if result.returncode != 0:
            raise OSError(f"diwan {' '.join(map(str, arguments))} failed: {result.stdout}{result.stderr}")
        return result.stdout


class NatLayout:
    """The `with` block is entered when the balancer uses all nodes. `settings` is TOML that is added for each node.
    Use dotted keys in it, and do not repeat those that the layout sets.

    Applications log in as the operator USER with `password`, sign for the queue as USER with `mq_secret`, and send
    `job_token` as executors.
    """

    mq_secret: str

    def __init__(self, binary: str | Path, directory: Path, settings: str = "", *, idle_timeout_s: int = IDLE_TIMEOUT_S) -> None:
        self.idle_timeout_s = idle_timeout_s
        self.password = secrets.token_hex(16)
        self.job_token = secrets.token_hex(16)
        self._application_numbers = iter(range(64, 128))

        start_router()
        _start_firewall(idle_timeout_s)

        directory.mkdir(parents=True, exist_ok=True)
        token_file = directory / "token"
        token_file.touch(0o600)
        token_file.write_text(secrets.token_hex(32))
        common_settings = (
            f'cluster.token_file = "{token_file}"\njob.access_token = "{self.job_token}"\n'
            f'security.strict = true\nsecurity.allow = ["{BALANCER_IP}", "{NODE_NETWORK}", "{ROUTER_IP}"]\n'
            # A busy host would otherwise cause elections that the check has not asked for.
            "raft.election_timeout_ms = 2000\n"
        )
        self.nodes = [Member(binary, directory / f"node-{number}", number, common_settings + settings) for number in (1, 2, 3)]

        self.balancer_host = Host(int(BALANCER_IP.rpartition(".")[2]))
        config = directory / "haproxy.cfg"
        config.write_text(_balancer_config(self.nodes))
        self._balancer = Server("HAProxy", [_system_program("haproxy"), "-db", "-f", config], log_path=directory / "haproxy.log")

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as running:
            with self.balancer_host.entered():
                running.enter_context(self._balancer)

            running.enter_context(cluster(self.nodes))
            self._wait_for_balancer()

            self.diwan("user", "put", USER, "--role", "operator", stdin=self.password)
            self.mq_secret = self.query("mq", "key", "put", USER, f"user:{USER}")["secret"]
            self._running = running.pop_all()
        return self

    def __exit__(self, *error: Any) -> None:
        self._running.__exit__(*error)

    def add_application_host(self) -> ZonedHost:
        return ZonedHost(next(self._application_numbers), APPLICATION_TIME_ZONE)

    def diwan(self, *arguments: object, stdin: str = "") -> str:
        """Runs the command line on the first node that is running."""
        return next(node for node in self.nodes if node.is_running()).diwan(*arguments, stdin=stdin)

    def query(self, *arguments: object) -> Any:
        return json.loads(self.diwan(*arguments, "--json"))

    def restart(self, node: Member) -> None:
        """Stops a node with SIGTERM unless it has been killed, starts it, and waits until the balancer uses it again."""
        if node.is_running() and (status := node.stop()) != 0:
            raise AssertionError(f"WRONG: {node.name} exited with {status}")

        eventually(f"the balancer notices that {node.name} is down", lambda: node not in self._balanced_nodes())
        node.start()
        self._wait_for_balancer()

    def _wait_for_balancer(self) -> None:
        eventually("the balancer uses all nodes", lambda: self._balanced_nodes() == self.nodes, ignore=(OSError,))

    def _balanced_nodes(self) -> list[Member]:
        _, table = http_request(f"{BALANCER_IP}:{_STATISTICS_PORT}", "GET", "/;csv")
        rows = csv.DictReader(table.removeprefix("# ").splitlines())
        ready_names = {row["svname"] for row in rows if row["pxname"] == "readiness" and row["status"] == "UP"}
        return [node for node in self.nodes if f"node{node.number}" in ready_names]


def _start_firewall(idle_timeout_s: int) -> None:
    subprocess.run([_system_program("nft"), "--file", "-"], input=_FIREWALL, text=True, check=True)
    # A packet for a forgotten translation would otherwise cause an ICMP error.
    subprocess.run(["ip", "route", "add", "blackhole", NAT_IP], check=True)

    settings = Path("/proc/sys/net/netfilter")
    (settings / "nf_conntrack_tcp_timeout_established").write_text(str(idle_timeout_s))
    # By default, the kernel would resume tracking a connection at its next packet.
    (settings / "nf_conntrack_tcp_loose").write_text("0")


def _balancer_config(nodes: list[Member]) -> str:
    def section(outer_port: int, port: int, targets: list[Member]) -> list[str]:
        servers = [f"    server node{node.number} {node.host.ip}:{port} track readiness/node{node.number}" for node in targets]
        return [f"listen port{outer_port}", f"    bind {BALANCER_IP}:{outer_port}", *servers]

    lines = [f"    server node{node.number} {node.host.ip}:{_PROBE_PORT} check inter 500ms" for node in nodes]
    for port in CLIENT_PORTS:
        lines += section(port, port, nodes)
        for node in nodes:
            lines += section(node.published_port(port), port, [node])
    return _BALANCER_DEFAULTS + "\n".join(lines) + "\n"


def _system_program(name: str) -> str:
    """Debian has /usr/sbin only in the PATH of root."""
    return shutil.which(name) or f"/usr/sbin/{name}"
