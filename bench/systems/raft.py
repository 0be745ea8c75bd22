"""The Raft library, through the key-value store of examples/kv."""

import re
import time
from functools import partial
from typing import NamedTuple

from runner import INTEROP
from runner.benchmark import CPU, MEMORY, P50_US, RATE, Benchmark, Headline, Run
from runner.processes import in_case, options, output_of, parse_records, parse_text, resident_mib, select
from runner.results import DIWAN, Figure, Figures
from testkit import TIMEOUT_S, Server, eventually, free_ports

METHOD = """Compared with JRaft 1.3.15. Each product runs a key-value store in three processes on one disk, and the CPU time is the sum
of all three. JRaft's queue of requests is enlarged, so that it rejects none. For the failover, Diwan has the election timeout of its
node, 400 ms, and JRaft has its default of 1 s. A single write is bounded by three concurrent `fdatasync` calls and two round trips.
The last two tables measure libraries in one process."""

JRAFT = INTEROP / "jraft/jraft"
# Bolt's default queue holds 600 requests, so JRaft would reject some of 1,024.
JRAFT_NODE = ["env", "JAVA_OPTS=-Xms1g -Xmx1g -Dbolt.tp.queue=10000", JRAFT, "node"]
# The name of each case, the size of its values, its requests in flight, and further options.
CASES = [
    ("Write of 16 B", 16, 1, []),
    ("Write of 16 B", 16, 64, []),
    ("Write of 16 B", 16, 1024, []),
    ("Write of 1 KiB", 1024, 1024, []),
    ("Linearizable read", 16, 64, ["--reads"]),
]
# The units in which Rust prints a duration.
UNITS_US = {"ns": 1e-3, "µs": 1, "ms": 1e3, "s": 1e6}


class Group(NamedTuple):
    peers: str
    members: list[Server]

    def options(self) -> list[str]:
        return options(peers=self.peers, pids=",".join(str(member.pid) for member in self.members))


def start_group(run: Run, *command: object) -> Group:
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    peers = ",".join(addresses)

    members = []
    for address in addresses:
        arguments = ["--self", address, *options(group="kv", peers=peers, data=run.directory())]
        members.append(run.resources.enter_context(Server(address, [*command, *arguments]).spawn()))

    def has_leader() -> bool:
        logs = [member.log() for member in members]
        return all("READY" in log for log in logs) and any("ROLE leader" in log for log in logs)

    eventually("the group has a leader", has_leader, timeout_s=3 * TIMEOUT_S, interval_s=0.01)
    return Group(peers, members)


def measure_operations(run: Run, group: Group) -> Figures:
    figures: Figures = {}
    for name, value_bytes, in_flight, more in CASES:
        arguments = options(value_bytes=value_bytes, in_flight=in_flight, warmup=1, seconds=run.seconds)
        record = parse_records(output_of(run.program("raftload"), *group.options(), *arguments, *more))[0]
        figures |= select(record, f"{name}, {in_flight:,} in flight", nodes_cpu_us_per_op=CPU, ops_per_s=RATE, p50_us=P50_US)
    return figures | {in_case("Largest member", MEMORY): max(resident_mib(member.pid) for member in group.members)}


def measure_failover(run: Run, *command: object) -> Figures:
    with run.scope():
        started = time.monotonic()
        group = start_group(run, *command)
        figures = {Figure("From the start to an elected leader", "ms"): (time.monotonic() - started) * 1000}

        record = parse_records(output_of(JRAFT, "failover", *group.options()))[-1]
        return figures | {Figure("From `kill -9` of the leader to the next write", "ms"): record["kill_to_accept_ms"]}


def measure_log(run: Run) -> Figures:
    with run.scope():
        sizes = options(rounds=run.size(3, quick=1), large=run.size(64, quick=2), small=run.size(150, quick=5))
        report = output_of(run.program("wal"), run.directory(), *sizes)

    figures: Figures = {}
    for size in ("1 MiB", "4 KiB"):
        patterns = {
            f"(?s){size}:.*?log: # MB/s": Figure("the log", "MB/s"),
            f"(?s){size}:.*?raw: # MB/s": Figure("raw `pwrite` and `fdatasync`", "MB/s"),
        }
        figures |= parse_text(report, f"Batches of {size}", patterns)
    return figures


def measure_snapshot_pauses(run: Run) -> Figures:
    report = output_of(run.program("freeze"), run.size(1 << 20, quick=1_000), 1024)

    figures = {}
    for state, label in {"A table of 1 GiB": "Table", "A million waiting sagas": "sagas"}.items():
        value, unit = re.findall(rf"{label} frozen in ([\d.]+)(\w+)", report)[0]
        figures[Figure(state, "µs")] = float(value) * UNITS_US[unit]
    return figures


def measure(run: Run) -> None:
    with run.scope():
        groups = {DIWAN: start_group(run, run.program("kv")), "JRaft": start_group(run, *JRAFT_NODE)}
        run.compare("Operations", {product: partial(measure_operations, run, group) for product, group in groups.items()}, jvms=["JRaft"])

    own = partial(measure_failover, run, run.program("kv"), "--election-timeout-ms", 400)
    run.compare("Elections", {DIWAN: own, "JRaft": partial(measure_failover, run, *JRAFT_NODE)})

    run.compare("Write-ahead log", {DIWAN: partial(measure_log, run)})
    run.compare("Pause of commands for a snapshot", {DIWAN: partial(measure_snapshot_pauses, run)})


BENCHMARK = Benchmark(
    METHOD, measure, ["kv", "raftload", "wal", "freeze"], ["jraft"],
    headline=Headline("Raft write", f"Write of 16 B, 64 in flight: {CPU.name}", ["JRaft"]),
)
