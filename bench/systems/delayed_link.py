"""A link with a fixed delay between two networks of `namespaces.py`. It needs /dev/net/tun, `ip` and `tc`.

Many kernels lack `netem`, so the router sends the packets through a TUN device, and a thread returns them late. TCP
sees a real round trip, and its windows and retransmissions work as they do between two sites.
"""

import collections
import fcntl
import os
import select
import struct
import subprocess
import threading
import time

DEVICE = "wan"
ROUTING_TABLE = 100
PACKET_BYTES_MAX = 1500
QUEUE_PACKETS_MAX = 10_000

# These values are from linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000


def start_link(network: str, other_network: str, round_trip_s: float) -> None:
    """Delays all packets between the two networks, until the script exits."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))

    _run(f"ip link set {DEVICE} mtu {PACKET_BYTES_MAX} txqueuelen {QUEUE_PACKETS_MAX} up")
    _run(f"ip route add default dev {DEVICE} table {ROUTING_TABLE}")
    # A packet that has already been delayed takes the ordinary route.
    _run(f"ip rule add priority 10 iif {DEVICE} lookup main")
    _run(f"ip rule add priority 20 from {network} to {other_network} lookup {ROUTING_TABLE}")
    _run(f"ip rule add priority 20 from {other_network} to {network} lookup {ROUTING_TABLE}")

    threading.Thread(target=_return_packets, args=(device, round_trip_s / 2), daemon=True).start()


def limit_bandwidth(bytes_per_s: int | None) -> None:
    """Limits the sum of both directions. None removes the limit."""
    if bytes_per_s is None:
        _run(f"tc qdisc replace dev {DEVICE} root pfifo limit {QUEUE_PACKETS_MAX}")
    else:
        _run(f"tc qdisc replace dev {DEVICE} root tbf rate {bytes_per_s}bps burst 16kb latency 100ms")


def _return_packets(device: int, delay_s: float) -> None:
    # The delay is constant, so the oldest packet is always the next one that is due.
    waiting: collections.deque[tuple[float, bytes]] = collections.deque()
    while True:
        timeout_s = max(0, waiting[0][0] - time.monotonic()) if waiting else None
        if select.select([device], [], [], timeout_s)[0]:
            waiting.append((time.monotonic() + delay_s, os.read(device, PACKET_BYTES_MAX)))

        while waiting and waiting[0][0] <= time.monotonic():
            os.write(device, waiting.popleft()[1])


def _run(command: str) -> None:
    subprocess.run(command.split(), check=True)
