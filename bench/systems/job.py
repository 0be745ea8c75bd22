"""The job scheduler."""

import json
from functools import partial

from runner.benchmark import CPU, MEMORY, RATE, Benchmark, Headline, Run
from runner.peers import PEERS, install_crate
from runner.processes import memory_mib, options, output_of, parse_text
from runner.results import DIWAN, Figure, Figures
from testkit import Node, eventually, free_ports, http_request

from .node import time_start_ms

METHOD = """Compared with ratchjob 0.3.1. One node has 5,000 jobs that are due every second, and sends their runs to an executor that
does nothing. The delay is the time from a run's due time to its arrival. Diwan's intervals start when a job is created, which
spreads the runs. ratchjob starts all runs on whole seconds, as Diwan does for cron expressions."""

CASE = "5,000 runs per second"
PATTERNS = {"# us of node CPU": CPU, "delay p50 # ms": Figure("delay, p50", "ms"), "p99 # ms": Figure("delay, p99", "ms"), "# MiB": MEMORY}
# ratchjob has no interval below one second.
RATCHJOB_JOB = {
    "enable": True, "namespace": "xxl", "appName": "load", "scheduleType": "INTERVAL", "intervalSecond": 1, "runMode": "BEAN",
    "handleName": "x", "triggerParam": "", "routerStrategy": "ROUND_ROBIN", "tryTimes": 0,
}


def load_node(run: Run, node: Node, **more: object) -> str:
    return output_of(run.program("jobload"), *options(listen="127.0.0.1:8080", admin=node.admin, pid=node.pid, seconds=run.seconds, **more))


def parse_runs(report: str, pid: int) -> Figures:
    return parse_text(report, CASE, PATTERNS) | {Figure(f"{CASE}: memory without the binary's pages", "MiB"): memory_mib(pid, "RssAnon")}


def measure_diwan(run: Run, jobs: int, **schedule: object) -> Figures:
    with run.scope():
        node = run.start_node(["job"])
        return parse_runs(load_node(run, node, jobs=jobs, **schedule), node.pid)


def measure_ratchjob(run: Run, jobs: int) -> Figures:
    api_port, console_port, cluster_port = free_ports(3)
    address = f"127.0.0.1:{api_port}"

    def create_job() -> bool:
        _, response = http_request(address, "POST", "/api/v1/job/create", json.dumps(RATCHJOB_JOB), {"content-type": "application/json"})
        return isinstance(response, dict) and bool(response.get("content") or response.get("success"))

    with run.scope():
        variables = {
            "RATCH_HTTP_API_PORT": api_port, "RATCH_HTTP_CONSOLE_PORT": console_port, "RATCH_GRPC_CLUSTER_PORT": cluster_port,
            "RATCH_DATA_DIR": run.directory(), "RUST_LOG": "error",
        }
        server = run.start("ratchjob", [PEERS / "bin/ratchjob"], [api_port], variables)
        for _ in range(jobs):
            eventually("ratchjob creates a job", create_job)

        arguments = options(listen=address, pid=server.pid, jobs=jobs, seconds=run.seconds, token="default_token", grid_ms=1000)
        return parse_runs(output_of(run.program("jobload"), "--created", *arguments), server.pid)


def measure_limits(run: Run) -> Figures:
    with run.scope():
        report = load_node(run, run.start_node(["job"]), jobs=run.size(2_000, quick=20), every_ms=100)
    figures = parse_text(report, "20,000 due times per second", {"# runs/s": RATE})

    case = "A million scheduled jobs"
    with run.scope():
        node = run.start_node(["job"])
        figures |= parse_text(load_node(run, node, armed=run.size(1_000_000, quick=1_000)), case, {"s: # MiB": MEMORY})

        node.kill()
        return figures | {Figure(f"{case}: restart after `kill -9`, until ready", "ms"): time_start_ms(node)}


def measure_job_sizes(run: Run) -> Figures:
    patterns = {"# B of memory": Figure("in memory", "B"), "# B in a snapshot": Figure("in a snapshot", "B")}

    figures: Figures = {}
    for kind, case in {"once": "Single run", "daily": "Daily cron expression"}.items():
        figures |= parse_text(output_of(run.program("armed"), run.size(1_000_000, quick=1_000), kind), case, patterns)
    return figures


def measure(run: Run) -> None:
    jobs = run.size(5_000, quick=200)
    products = {
        DIWAN: partial(measure_diwan, run, jobs, every_ms=1000),
        "With cron expressions": partial(measure_diwan, run, jobs, cron="* * * * * ?"),
        "ratchjob": partial(measure_ratchjob, run, jobs),
    }
    run.compare("Runs", products)
    run.compare("Limits", {DIWAN: partial(measure_limits, run)})
    run.compare("Size of a job", {DIWAN: partial(measure_job_sizes, run)})


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan", "jobload", "armed"], install=partial(install_crate, "ratchjob", "0.3.1"),
    headline=Headline("Job run", f"{CASE}: {CPU.name}", ["ratchjob"]),
)
