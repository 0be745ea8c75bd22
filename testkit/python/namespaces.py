"""Hosts in network namespaces, and silent partitions between them. It needs `ip` and `unshare`.

A script that was started through `isolated` is the router between its hosts, and has the address ROUTER_IP. Neither
the script nor its hosts can reach any other network. Run this file to check that a system supports all this.
"""

import contextlib
import ctypes
import os
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

SUBNET = "10.9.0.0/24"
# The addresses of all hosts, without that of the router.
HOSTS = "10.9.0.0/25"
ROUTER_IP = "10.9.0.254"

_CLONE_NEWNET = 0x40000000
_THREAD_NAMESPACE = "/proc/thread-self/ns/net"
_libc = ctypes.CDLL(None, use_errno=True)


def isolated(command: Sequence[str]) -> list[str]:
    """Returns a command that runs `command` in new namespaces. All its processes and mounts end when it exits."""
    return ["unshare", "--map-root-user", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", *command]


def start_router() -> None:
    if os.getpid() != 1:
        raise RuntimeError("the script must be started through `isolated`, because it changes the network's settings")

    _ip("link set lo up", f"address add {ROUTER_IP}/32 dev lo")
    settings = Path("/proc/sys/net/ipv4")
    (settings / "ip_forward").write_text("1")
    # With reverse path filtering, a rule for one direction would also drop the packets of the other.
    for interface in ("all", "default"):
        (settings / "conf" / interface / "rp_filter").write_text("0")


class Host:
    """A network namespace whose address ends with `number`, which is from 1 to 127."""

    def __init__(self, number: int) -> None:
        self.ip = socket.inet_ntoa(socket.inet_aton(ROUTER_IP)[:3] + bytes([number]))
        link = f"host{number}"

        with _restoring_namespace():
            _check(_libc.unshare(_CLONE_NEWNET))
            self._namespace = os.open(_THREAD_NAMESPACE, os.O_RDONLY)

        _ip(
            f"link add name {link} type veth peer name eth0 netns /proc/{os.getpid()}/fd/{self._namespace}",
            f"address add {ROUTER_IP} peer {self.ip} dev {link}",
            f"link set {link} up",
        )
        with self.entered():
            _ip("link set lo up", "link set eth0 up", f"address add {self.ip} peer {ROUTER_IP} dev eth0", f"route add {SUBNET} via {ROUTER_IP}")

    def add_local_address(self, ip: str) -> None:
        """Gives this host the address of another one. Only its own processes then reach it under that address."""
        with self.entered():
            _ip(f"address add {ip}/32 dev lo")

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Moves the calling thread to this host. Sockets and processes that it creates in the block stay there."""
        with _restoring_namespace():
            _check(_libc.setns(self._namespace, _CLONE_NEWNET))
            yield


@contextlib.contextmanager
def dropping_packets(source: str, destination: str, port: int | None = None) -> Iterator[None]:
    """Drops the packets from one address or network to another, or only those to a TCP port. The sender gets no error."""
    selector = f"from {source} to {destination}"
    if port is not None:
        selector += f" ipproto 6 dport {port}"

    _ip(f"rule add {selector} blackhole")
    try:
        yield
    finally:
        _ip(f"rule delete {selector} blackhole")


@contextlib.contextmanager
def _restoring_namespace() -> Iterator[None]:
    with open(_THREAD_NAMESPACE) as original:
        try:
            yield
        finally:
            _check(_libc.setns(original.fileno(), _CLONE_NEWNET))


def _ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)


def _check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


if __name__ == "__main__":
    if sys.argv[1:] != ["--isolated"]:
        sys.exit(subprocess.call(isolated([sys.executable, __file__, "--isolated"])))

    start_router()
    with dropping_packets(Host(1).ip, HOSTS, port=1):
        print("network namespaces and routing rules work")
