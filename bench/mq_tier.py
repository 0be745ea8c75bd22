#!/usr/bin/env python3
"""The rate at which one consumer reads one queue from an object store with a given latency.

Needs `cargo build --profile dist -p diwan-cli`, or --diwan. The store runs in its own process, and delays each request.
"""
import argparse
import functools
import json
import multiprocessing
import re
import socket
import struct
import sys
import tempfile
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path

from node import PROGRAM

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "testkit/python"))
from s3_server import ENVIRONMENT, S3Server
from testkit import LOOPBACK, Node, eventually, free_port

TOPIC = "orders"
SEND_BATCH_MESSAGE = 320
PULL_MESSAGE = 11
POP_MESSAGE = 200050
MESSAGES_PER_SEND = 64
MESSAGES_PER_READ = 32
# The pop consumer acknowledges nothing, and a queue has at most this many messages in flight.
POPPED_MESSAGES_MAX = 20_000
RESPONSE_FLAG = 1
# These messages follow the measured ones, so that all measured ones are sealed.
TRAILING_BYTES = 100 << 20


class Client:
    """One connection to a broker. It does not decode messages, so that it costs little CPU time."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection((LOOPBACK, port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = self._socket.makefile("rb")

    def request(self, code: int, fields: dict[str, object], body: bytes = b"") -> bytes:
        text_fields = {name: str(value) for name, value in fields.items()}
        header = json.dumps({"code": code, "language": "JAVA", "version": 475, "opaque": 1, "flag": 0, "extFields": text_fields}).encode()
        self._socket.sendall(struct.pack(">II", 4 + len(header) + len(body), len(header)) + header + body)

        while True:
            frame_bytes, header_bytes = struct.unpack(">II", self._input.read(8))
            response = json.loads(self._input.read(header_bytes))
            content = self._input.read(frame_bytes - 4 - header_bytes)
            if response["flag"] & RESPONSE_FLAG:
                break

        if response["code"] != 0:
            raise OSError(f"request {code}: code {response['code']}: {response.get('remark')}")
        return content

    def send_batch(self, queue: int, body_bytes: int) -> None:
        message = struct.pack(">5I", 22 + body_bytes, 0, 0, 0, body_bytes) + bytes(body_bytes) + struct.pack(">H", 0)
        self.request(SEND_BATCH_MESSAGE, {"a": "shop", "b": TOPIC, "e": queue, "g": 1, "m": "true"}, message * MESSAGES_PER_SEND)

    def pull(self, offset: int) -> bytes:
        fields = {"consumerGroup": "pulling", "topic": TOPIC, "queueId": 0, "queueOffset": offset, "maxMsgNums": MESSAGES_PER_READ}
        return self.request(PULL_MESSAGE, fields)

    def pop(self, _offset: int) -> bytes:
        fields = {"consumerGroup": "popping", "topic": TOPIC, "queueId": 0, "maxMsgNums": MESSAGES_PER_READ, "initMode": 0}
        return self.request(POP_MESSAGE, fields | {"invisibleTime": 3_600_000, "pollTime": 15_000, "bornTime": time.time_ns() // 1_000_000})


def count_messages(content: bytes) -> int:
    count = 0
    start = 0
    while start < len(content):
        start += struct.unpack_from(">I", content, start)[0]
        count += 1
    return count


def run_store(latency_s: float, parent: Connection) -> None:
    """Sends the store's URL, and then responds to each message with the number of GET requests so far."""
    with S3Server({}) as store:
        store.accepts_uploads = True
        store.latency_s = latency_s
        parent.send(store.url("tier"))

        while parent.recv():
            parent.send(store.reads)


def fill(node: Node, client: Client, options: argparse.Namespace) -> int:
    """Sends messages and waits until they are tiered. Returns the number of measured messages in each queue."""
    eventually("the log is upgraded", lambda: (log := node.get("/raft/mq"))["version"] == log["program_version"])
    node.call("PUT", f"/mq/v1/topics/{TOPIC}", {"queues": options.queues})

    round_bytes = options.queues * MESSAGES_PER_SEND * options.bytes
    measured_rounds = (options.mib << 20) // round_bytes
    for _ in range(measured_rounds + TRAILING_BYTES // round_bytes + 1):
        for queue in range(options.queues):
            client.send_batch(queue, options.bytes)

    def read_metric(name: str) -> float:
        found = re.search(rf"^{name} (\S+)$", node.get("/metrics"), re.MULTILINE)
        return float(found[1]) if found else float("nan")

    eventually("the measured messages are tiered", lambda: read_metric("diwan_mq_tiered_bytes") > options.mib << 20)
    eventually("no segment is on the disk", lambda: read_metric("diwan_mq_segment_bytes") == 0)
    return int(measured_rounds * MESSAGES_PER_SEND)


def time_consumer(read: Callable[[int], bytes], messages: int) -> float:
    started_s = time.monotonic()
    offset = 0
    while offset < messages:
        offset += count_messages(read(offset))
    return time.monotonic() - started_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--diwan", default=PROGRAM, help="the binary")
    parser.add_argument("--latency-ms", type=float, default=30, help="the delay of each request to the store")
    parser.add_argument("--mib", type=int, default=256, help="the size of the measured messages of all queues")
    parser.add_argument("--bytes", type=int, default=4096, help="the size of a message body")
    parser.add_argument("--queues", type=int, default=1, help="the number of queues that share the segments; one of them is read")
    options = parser.parse_args()

    store, child = multiprocessing.Pipe()
    multiprocessing.Process(target=run_store, args=(options.latency_ms / 1000, child), daemon=True).start()

    def count_reads() -> int:
        store.send(True)
        return int(store.recv())

    ports = {name: free_port() for name in ("name_server", "broker", "grpc")}
    settings = f'[mq]\ntier = "{store.recv()}"\ntier_local_mb = 0\n' + "".join(f'{name} = "{LOOPBACK}:{port}"\n' for name, port in ports.items())

    with tempfile.TemporaryDirectory(prefix="mq-tier-") as work:
        node = Node(options.diwan, work, settings, roles=["mq"], ports=[ports["broker"]], env=ENVIRONMENT)
        with node:
            stored = fill(node, Client(ports["broker"]), options)

        for name, read, messages in (("pull", Client.pull, stored), ("pop", Client.pop, min(stored, POPPED_MESSAGES_MAX))):
            # The restart empties the caches.
            with node:
                reads_before = count_reads()
                elapsed_s = time_consumer(functools.partial(read, Client(ports["broker"])), messages)

            rate = round(messages * options.bytes / elapsed_s / 1e6, 1)
            print(json.dumps({"consumer": name, "mb_per_s": rate, "messages": messages, "gets": count_reads() - reads_before}), flush=True)


if __name__ == "__main__":
    main()
