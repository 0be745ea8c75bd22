"""The effect of the queue's load on the latency of transactions."""

import subprocess
import time
from collections.abc import Callable
from functools import partial

from runner.benchmark import P50_US, P99_US, Benchmark, Run
from runner.processes import options, output_of, parse_records, parse_text, select
from runner.results import Figure, Figures
from testkit import Node, cluster, eventually, http_request

METHOD = """The coordinator runs 200 transactions per second while the queue stores or replays messages of 1 MiB. All processes share the
cores. A single node shows the case of one disk per node. The queue's own device is a RAM disk, so that table shows
only the competition for the cores. Three nodes on one disk store each message six times."""

HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
MESSAGES = options(bytes=1 << 20, batch=1)
KEPT_MESSAGES = [*MESSAGES, "--topic", "kept"]
# The messages of a flood are deleted after each round, because they would fill the disk.
FLOOD_TOPIC = "flood"
# The time in which a node finishes the sealing and the deletions of a load.
SETTLE_S = 10
LOADS = {
    "No load": [],
    "20 per second": [*KEPT_MESSAGES, "--rate", "20"],
    "Flood": [*MESSAGES, "--topic", FLOOD_TOPIC],
    "Replay": [*KEPT_MESSAGES, "--replay"],
}
MESSAGE_RATE = {"# messages/s": Figure("messages", "/s")}


def find_leader(node: Node, group: str) -> str:
    leader = eventually(f"{group} has a leader", lambda: node.get(f"/raft/{group}")["leader"], ignore=(OSError,))
    return str(leader.split(":")[0])


def sum_terms(node: Node) -> int:
    return sum(node.get(f"/raft/{group}")["term"] for group in ("tx", "mq"))


def queue_command(run: Run, node: Node, load: list[str]) -> list[str]:
    queue_options = options(broker=f"{find_leader(node, 'mq')}:10911", pid=node.pid, seconds=run.seconds + 1)
    return [str(run.program("mqload")), *queue_options, *load]


def settle(run: Run, node: Node, load: list[str]) -> None:
    if FLOOD_TOPIC in load:
        http_request(node.admin, "DELETE", f"/mq/v1/topics/{FLOOD_TOPIC}")
    time.sleep(run.size(SETTLE_S, quick=0))


def measure_transactions(run: Run, node: Node, load: list[str]) -> Figures:
    transaction_options = options(tc=f"{find_leader(node, 'tx')}:8091", rate=200, in_flight=64, warmup=0, seconds=run.seconds)
    terms_before = sum_terms(node)

    with subprocess.Popen(queue_command(run, node, load) if load else ["true"], stdout=subprocess.PIPE, text=True) as queue:
        record = parse_records(output_of(run.program("txload"), *transaction_options))[0]
        report = queue.communicate()[0]
    settle(run, node, load)

    figures = select(record, "Transactions", p50_us=P50_US, p99_us=P99_US)
    if load:
        figures |= parse_text(report, "Queue", MESSAGE_RATE)
    return figures | {Figure("Elections", "count"): sum_terms(node) - terms_before}


def measure_yielding(run: Run, node: Node, load: list[str]) -> Figures:
    """Also measures the rate that an unlimited load has when the queue does not yield."""
    figures = measure_transactions(run, node, load)
    if not load or "--rate" in load:
        return figures

    report = output_of(*queue_command(run, node, load))
    settle(run, node, load)
    return figures | parse_text(report, "Queue without transactions", MESSAGE_RATE)


def compare_loads(run: Run, title: str, node: Node, measure_load: Callable[[Run, Node, list[str]], Figures] = measure_transactions) -> None:
    run.compare(title, {name: partial(measure_load, run, node, load) for name, load in LOADS.items()})


def measure(run: Run) -> None:
    with run.scope():
        compare_loads(run, "One node", run.start_node(["tx", "mq"]), measure_yielding)

    with run.scope():
        device = run.directory()
        output_of("mount", "--types", "tmpfs", "--options", "size=90%", "queue", device)
        run.resources.callback(output_of, "umount", device)
        settings = f'storage.mq_directory = "{device}"\nmq.replay_bytes_per_second = {64 << 20}'
        compare_loads(run, "One node, with a device for the queue and replays of 64 MiB/s", run.start_node(["tx", "mq"], settings))

    # Unoptimised nodes would hold elections under these loads.
    timeout = "raft.election_timeout_ms = 5000" if run.is_quick else ""
    nodes = [run.new_node(None, f'host = "{host}"\n{timeout}', address=f"{host}:8701", admin=f"{host}:8790") for host in HOSTS]
    with cluster(nodes):
        compare_loads(run, "Three nodes on one disk", nodes[0])


BENCHMARK = Benchmark(METHOD, measure, ["diwan", "mqload", "txload"])
