"""The effect of the queue's load on the latency of transactions."""

import subprocess
from functools import partial

from runner.benchmark import P50_US, P99_US, Benchmark, Run
from runner.processes import options, output_of, parse_records, parse_text, select
from runner.results import Figure, Figures
from testkit import Node, cluster, eventually

METHOD = """Three nodes run 200 transactions per second while the queue stores or replays messages of 1 MiB. The nodes share the
cores and one disk, which stores each message six times."""

HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
MESSAGES = options(topic="large", bytes=1 << 20, batch=1)
LOADS = {"No load": [], "20 per second": [*MESSAGES, "--rate", "20"], "Flood": MESSAGES, "Replay": [*MESSAGES, "--replay"]}


def find_leader(node: Node, group: str) -> str:
    leader = eventually(f"{group} has a leader", lambda: node.get(f"/raft/{group}")["leader"], ignore=(OSError,))
    return str(leader.split(":")[0])


def sum_terms(node: Node) -> int:
    return sum(node.get(f"/raft/{group}")["term"] for group in ("tx", "mq"))


def measure_transactions(run: Run, node: Node, load: list[str]) -> Figures:
    queue_options = options(broker=f"{find_leader(node, 'mq')}:10911", pid=node.pid, seconds=run.seconds + 1)
    transaction_options = options(tc=f"{find_leader(node, 'tx')}:8091", rate=200, in_flight=64, warmup=0, seconds=run.seconds)
    terms_before = sum_terms(node)

    with subprocess.Popen([run.program("mqload"), *queue_options, *load] if load else ["true"], stdout=subprocess.PIPE, text=True) as queue:
        record = parse_records(output_of(run.program("txload"), *transaction_options))[0]
        report = queue.communicate()[0]

    figures = select(record, "Transactions", p50_us=P50_US, p99_us=P99_US)
    if load:
        figures |= parse_text(report, "Queue", {"# messages/s": Figure("messages", "/s")})
    return figures | {Figure("Elections", "count"): sum_terms(node) - terms_before}


def measure(run: Run) -> None:
    # Unoptimised nodes would hold elections under these loads.
    timeout = "raft.election_timeout_ms = 5000" if run.is_quick else ""
    nodes = [run.new_node(None, f'host = "{host}"\n{timeout}', address=f"{host}:8701", admin=f"{host}:8790") for host in HOSTS]
    with cluster(nodes):
        run.compare("Load on the queue", {name: partial(measure_transactions, run, nodes[0], load) for name, load in LOADS.items()})


BENCHMARK = Benchmark(METHOD, measure, ["diwan", "mqload", "txload"])
