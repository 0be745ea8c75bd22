"""Builds of the same code with different compiler settings."""

import statistics
from functools import partial
from pathlib import Path

from runner.benchmark import CPU, Benchmark, Run
from runner.processes import SERVER_CORE, in_case, options, output_of, parse_records, parse_text, select
from runner.results import DIWAN, Figures
from testkit import Node, free_port

from .mesh import send_requests, start_upstream, write_config
from .mq import send
from .rpc import call_echo, replay

METHOD = "Each build runs the same loads on new servers. The generators are always those of the first build."


def start_node(run: Run, build: Path, role: str) -> Node:
    return run.resources.enter_context(Node(build / "diwan", run.directory(), 'log.level = "warn"', roles=[role]).start())


def measure_rpc(run: Run, build: Path) -> Figures:
    port = free_port()
    pid = run.start("echo", [*SERVER_CORE, build / "echo", f"--addr=127.0.0.1:{port}"], [], ready=partial(call_echo, port)).pid
    figures = select(replay(run, "bolt", port, pid, "echo100", 100, 1), "RPC, echo of 100 B, 100 × 1", cpu_us_per_req=CPU)
    return figures | select(replay(run, "bolt", port, pid, "order", 10, 20), "RPC, object with 20 fields, 10 × 20", cpu_us_per_req=CPU)


def measure_transactions(run: Run, build: Path) -> Figures:
    arguments = options(pid=start_node(run, build, "tx").pid, in_flight=1024, warmup=1, seconds=run.seconds)
    return select(parse_records(output_of(run.program("txload"), *arguments))[0], "Transactions, 1,024 in flight", server_cpu_us_per_tx=CPU)


def measure_queue(run: Run, build: Path) -> Figures:
    node = start_node(run, build, "mq")
    patterns = {"# us of node CPU": CPU}
    figures = parse_text(send(run, node, *options(batch=1, in_flight=64)), "Queue, single sends", patterns)
    return figures | parse_text(send(run, node), "Queue, batches", patterns)


def measure_proxy(run: Run, build: Path) -> Figures:
    port = free_port()
    config = write_config(run, "mosn.json", "http1", port, start_upstream(run, "http1"))
    pid = run.start("proxy", [*SERVER_CORE, build / "diwan", "mesh", "--config", config], [port]).pid
    return select(send_requests(run, "http1", port, pid, 50, 1), "HTTP/1, 50 × 1", cpu_us_per_req=CPU)


def measure_build(run: Run, build: Path) -> Figures:
    figures: Figures = {}
    system_costs = []
    for measure_system in (measure_rpc, measure_transactions, measure_queue, measure_proxy):
        with run.scope():
            costs = measure_system(run, build)
        figures |= costs
        system_costs.append(statistics.geometric_mean(costs.values()))
    return figures | {in_case("Geometric mean of the four systems", CPU): statistics.geometric_mean(system_costs)}


def measure(run: Run) -> None:
    builds = {DIWAN: run.programs, **run.builds}
    run.compare("Builds", {name: partial(measure_build, run, build) for name, build in builds.items()})


BENCHMARK = Benchmark(METHOD, measure, ["diwan", "echo", "meshpeer", "mqload", "rpcload", "txload"])
