"""Reads of messages that the queue has moved to an object store."""

import functools
import multiprocessing
import re
import struct
import time
from collections.abc import Callable
from multiprocessing.connection import Connection

from runner.benchmark import Benchmark, Run
from runner.results import DIWAN, Figure, Figures
from s3_server import ENVIRONMENT, S3Server
from testkit import TIMEOUT_S, Node, eventually

from .mq import OWN_BROKER_PORT
from .remoting import RemotingClient

METHOD = """One consumer reads 256 MiB of messages of 4 KiB from one queue, after a restart has emptied the node's caches. The object
store is a local process that delays each request by 30 ms."""

LATENCY_S = 0.03
BODY_BYTES = 4096
TOPIC = "orders"
SEND_BATCH_MESSAGE = 320
PULL_MESSAGE = 11
POP_MESSAGE = 200050
MESSAGES_PER_SEND = 64
MESSAGES_PER_READ = 32
# The pop consumer acknowledges nothing, and a queue has at most this many messages in flight.
POPPED_MESSAGES_MAX = 20_000
# These messages follow the measured ones, so that all measured ones are sealed.
TRAILING_BYTES = 100 << 20


class Client(RemotingClient):
    def send_batch(self) -> None:
        message = struct.pack(">5I", 22 + BODY_BYTES, 0, 0, 0, BODY_BYTES) + bytes(BODY_BYTES) + struct.pack(">H", 0)
        self.request(SEND_BATCH_MESSAGE, {"a": "shop", "b": TOPIC, "e": 0, "g": 1, "m": "true"}, message * MESSAGES_PER_SEND)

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


def run_store(parent: Connection) -> None:
    """Sends the store's URL, and serves until the benchmark ends."""
    with S3Server({}) as store:
        store.accepts_uploads = True
        store.latency_s = LATENCY_S
        parent.send(store.url("tier"))
        parent.recv()


def fill(node: Node, client: Client, measured_bytes: int) -> int:
    """Sends messages and waits until they are tiered. Returns the number of measured messages."""
    eventually("the log is upgraded", lambda: (log := node.get("/raft/mq"))["version"] == log["program_version"])
    node.call("PUT", f"/mq/v1/topics/{TOPIC}", {"queues": 1})

    batch_bytes = MESSAGES_PER_SEND * BODY_BYTES
    measured_batches = measured_bytes // batch_bytes
    for _ in range(measured_batches + TRAILING_BYTES // batch_bytes + 1):
        client.send_batch()

    def read_metric(name: str) -> float:
        found = re.search(rf"^{name} (\S+)$", node.get("/metrics"), re.MULTILINE)
        return float(found[1]) if found else float("nan")

    eventually("the measured messages are tiered", lambda: read_metric("diwan_mq_tiered_bytes") > measured_bytes, timeout_s=5 * TIMEOUT_S)
    eventually("no segment is on the disk", lambda: read_metric("diwan_mq_segment_bytes") == 0)
    return measured_batches * MESSAGES_PER_SEND


def time_consumer(read: Callable[[int], bytes], messages: int) -> float:
    started_s = time.monotonic()
    offset = 0
    while offset < messages:
        offset += count_messages(read(offset))
    return time.monotonic() - started_s


def measure_consumers(run: Run) -> Figures:
    store, child = multiprocessing.Pipe()
    multiprocessing.Process(target=run_store, args=(child,), daemon=True).start()

    figures = {}
    with run.scope():
        node = run.new_node(["mq"], f'mq.tier = "{store.recv()}"\nmq.tier_local_mb = 0', ports=[OWN_BROKER_PORT], env=ENVIRONMENT)
        with node:
            stored = fill(node, Client(OWN_BROKER_PORT), run.size(256, quick=4) << 20)

        for name, read, messages in (("Pull", Client.pull, stored), ("Pop", Client.pop, min(stored, POPPED_MESSAGES_MAX))):
            with node:
                elapsed_s = time_consumer(functools.partial(read, Client(OWN_BROKER_PORT)), messages)
            figures[Figure(name, "MB/s")] = messages * BODY_BYTES / elapsed_s / 1e6

    store.send(None)
    return figures


def measure(run: Run) -> None:
    run.compare("Consumer", {DIWAN: functools.partial(measure_consumers, run)})


BENCHMARK = Benchmark(METHOD, measure, ["diwan"])
