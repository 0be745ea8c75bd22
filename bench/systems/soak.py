"""All roles together for an hour, with clients that come and go."""

import contextlib
import itertools
import json
import os
import statistics
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from namespaces import Host
from runner.benchmark import Benchmark, Run
from runner.processes import cpu_s, memory_mib
from runner.report import format_table
from runner.results import DIWAN, Figure, Figures, Table
from testkit import Node

from .soak_clients import Application, Clients, Size
from .soak_import import measure_import

METHOD = """Two single nodes with all roles run for an hour under the same load. The *base* node holds 10,000 configurations of 1 KiB,
2,000 scheduled jobs, 100 topics, 200,000 unconsumed messages of 256 B, 5,000 instances and 10,000 series. Its stores of traces and
metrics are filled to their limits of 16 MiB. The other node has ten times as much of each. Every second, short-lived clients cause
about 250 messages, 30 transactions, 15 job runs, 8 new configurations, 4 sagas, 20 token requests and 100 spans. They create and
delete topics, groups, jobs and services under new names, and all instances reconnect once a minute. Segments have 16 MiB, a snapshot
follows 4 MiB of entries, each archive keeps 2,000 records, and consumed messages expire after a minute. The run fails if a request
fails, or if a resource does not level off: its mean in the last quarter may exceed that in the third quarter by 5%, or by 4 MiB, 4
descriptors or 4 threads. The logs and the total disk usage may grow by two segments, and the stores of traces and metrics by an
eighth of their limit. The import reads a Nacos dump in which each configuration has 1 KiB and one earlier release."""

MIB = 1 << 20
SEGMENT_MIB = 16
# The default of `--seconds` gives an hour.
DURATION_PER_SECOND_S = 720
QUICK_DURATION_S = 6
SAMPLE_INTERVAL_S = 5

BASE_SIZE = Size(
    configurations=10_000, jobs=2_000, topics=100, messages=200_000, instances=5_000, subscribers=100, series=10_000, spans=200_000,
    telemetry_bytes=16 * MIB,
)
QUICK_SIZE = BASE_SIZE._replace(configurations=20, jobs=10, topics=1, messages=500, instances=50, subscribers=2, series=100, spans=100)

GROWTH_SHARE_MAX = 0.05
# The growth that is accepted regardless of that share, in the unit of the figure.
ALLOWANCE_DEFAULT = 4


def find_allowance(figure: Figure, size: Size) -> float:
    """Logs and stores grow and shrink by whole files, in cycles that can be longer than a quarter of the run."""
    if figure.name in ("Disk", "Disk, `wal`", "Disk, `entries`"):
        return 2 * SEGMENT_MIB
    if figure.name in ("Disk, `metrics`", "Disk, `observe`"):
        return size.telemetry_bytes / 8 / MIB
    return ALLOWANCE_DEFAULT


def has_levelled_off(values: Sequence[float], allowance: float) -> bool:
    """Compares the means of the last two quarters. The first half is the time in which caches and histories fill up."""
    quarter = len(values) // 4
    earlier = statistics.mean(values[-2 * quarter : -quarter])
    later = statistics.mean(values[-quarter:])
    return later - earlier <= max(GROWTH_SHARE_MAX * earlier, allowance)


def format_settings(size: Size) -> str:
    """Returns short retentions. Disk usage above `mq.disk_percent` shortens that of consumed messages to a minute."""
    return f"""
        wal.segment_bytes = {SEGMENT_MIB * MIB}
        raft.snapshot_log_bytes = {4 * MIB}
        archive = {{ keep_hours = 1, entries_max = 2000 }}
        registry.guard_ms = 0
        saga.keep_ended_ms = 1000
        mq = {{ keep_hours = 1, disk_percent = 1 }}
        observe = {{ keep_hours = 1, bytes_max = {size.telemetry_bytes} }}
        metrics = {{ keep_hours = 1, bytes_max = {size.telemetry_bytes} }}
    """


def disk_usage_mib(directory: Path) -> float:
    blocks = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                blocks += os.stat(os.path.join(parent, name)).st_blocks
    return blocks * 512 / MIB


def sample_resources(node: Node) -> Figures:
    figures = {
        Figure("Anonymous memory", "MiB"): memory_mib(node.pid, "RssAnon"),
        Figure("Resident pages of mapped files", "MiB"): memory_mib(node.pid, "RssFile"),
        Figure("File descriptors", "count"): len(os.listdir(f"/proc/{node.pid}/fd")),
        Figure("Threads", "count"): len(os.listdir(f"/proc/{node.pid}/task")),
        Figure("Disk", "MiB"): disk_usage_mib(node.data),
    }

    directories = sorted(path for path in node.data.iterdir() if path.is_dir())
    return figures | {Figure(f"Disk, `{directory.name}`", "MiB"): disk_usage_mib(directory) for directory in directories}


def repeat(step: Callable[[int], None], interval_s: float, should_stop: threading.Event, failures: list[str]) -> None:
    """Runs a step at an interval. A slow step delays the next one, so that a stall causes no burst."""
    for number in itertools.count():
        started = time.monotonic()
        try:
            step(number)
        except Exception as error:
            failure = f"{step.__name__} {number}: {error!r}"
            failures.append(failure)
            print(failure)

        if should_stop.wait(started + interval_s - time.monotonic()):
            return


def sample_under_load(clients: Clients, duration_s: int, samples_path: Path, failures: list[str]) -> list[Figures]:
    """Also writes each sample as a line of JSON, so that a run can be watched and its failure be examined."""
    samples: list[Figures] = []
    should_stop = threading.Event()
    steps = clients.steps()

    with ThreadPoolExecutor(len(steps)) as executor, samples_path.open("w") as lines:
        for step, interval_s in steps:
            executor.submit(repeat, step, interval_s, should_stop, failures)

        try:
            deadline = time.monotonic() + duration_s
            while time.monotonic() < deadline:
                time.sleep(clients.run.size(SAMPLE_INTERVAL_S, quick=1))
                if not clients.node.is_running():
                    raise RuntimeError("the node has exited")

                samples.append(sample_resources(clients.node))
                print(json.dumps({figure.name: round(value, 2) for figure, value in samples[-1].items()}), file=lines, flush=True)
        finally:
            should_stop.set()
    return samples


def soak(run: Run, host: Host, node: Node, size: Size, samples_path: Path, failures: list[str]) -> Figures:
    duration_s = run.size(run.seconds * DURATION_PER_SECOND_S, quick=QUICK_DURATION_S)

    # The threads and processes that start in this block inherit the host's network.
    with host.entered(), node, Application() as application:
        threading.Thread(target=application.serve_forever, daemon=True).start()
        clients = Clients(run, node, size, application)
        clients.fill()

        print(f"the load has started; {samples_path} has the samples")
        before_s = cpu_s(node.pid)
        samples = sample_under_load(clients, duration_s, samples_path, failures)
        application.shutdown()

        figures = {
            Figure("CPU, mean of the whole run", "cores"): (cpu_s(node.pid) - before_s) / duration_s,
            Figure("Resident memory, peak since the start", "MiB"): memory_mib(node.pid, "VmHWM"),
        }

    for figure in samples[-1]:
        values = [sample.get(figure, 0) for sample in samples]
        figures[figure] = max(values[len(values) // 2 :])
        if not run.is_quick and not has_levelled_off(values, find_allowance(figure, size)):
            failures.append(f"{figure.name} has not levelled off; see {samples_path}")
    return figures


def measure(run: Run) -> None:
    run.compare("Import of 100,000 configurations", {DIWAN: partial(measure_import, run)})

    base = QUICK_SIZE if run.is_quick else BASE_SIZE
    sizes = {"Base": base, "Ten times the data": Size(*(10 * amount for amount in base))}
    failures: list[str] = []
    table = Table("Maximum in the second half", list(sizes))

    # Each node has its own network, so that both can use the default ports.
    with ThreadPoolExecutor(len(sizes)) as executor:
        soaks = {}
        for number, (name, size) in enumerate(sizes.items(), start=1):
            node = run.new_node(None, format_settings(size))
            soaks[name] = executor.submit(soak, run, Host(number), node, size, run.work.parent / f"soak-{number}.jsonl", failures)

        for name, pending in soaks.items():
            table.add(name, pending.result())

    if failures:
        print(format_table(table))
        raise RuntimeError(f"{len(failures)} failures, of which these are the last:\n" + "\n".join(failures[-20:]))
    run.results.tables.append(table)


PROGRAMS = ["diwan", "configload", "jobload", "mqload", "registryload", "sampleload", "traceload", "txload"]
BENCHMARK = Benchmark(METHOD, measure, PROGRAMS, rounds_max=1)
