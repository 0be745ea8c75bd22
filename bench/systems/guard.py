"""The token server of the cluster-wide rate limits."""

from functools import partial

from runner import INTEROP
from runner.benchmark import CPU, P50_US, RATE, Benchmark, Headline, Run
from runner.processes import options, output_of, parse_records, select
from runner.results import DIWAN, Figures
from testkit import free_ports

METHOD = "The token server, compared with that of Sentinel 1.8.9. The Java client shares the cores with the server."

SENTINEL = INTEROP / "sentinel/run.sh"
OWN_PORTS = [18730, 8719]


def measure_decisions(run: Run, pid: int, token_port: int, command_port: int) -> Figures:
    figures: Figures = {}
    for in_flight in (1, 64):
        arguments = options(
            token_server=f"127.0.0.1:{token_port}", commands=f"127.0.0.1:{command_port}", server_pid=pid,
            in_flight=in_flight, warmup=run.size(5, quick=1), seconds=run.seconds,
        )
        record = parse_records(output_of(SENTINEL, "token-bench", *arguments, variables={"SENTINEL_OPTS": ""}))[-1]
        figures |= select(record, f"{in_flight} in flight", server_cpu_us_per_decision=CPU, decisions_per_s=RATE, p50_us=P50_US)
    return figures


def measure(run: Run) -> None:
    node = run.start_node(["quota"], ports=OWN_PORTS)
    ports = free_ports(2)
    sentinel = run.start("Sentinel", [SENTINEL, "server", "--port", ports[0]], ports, {"SENTINEL_OPTS": f"-Dcsp.sentinel.api.port={ports[1]}"})

    products = {DIWAN: partial(measure_decisions, run, node.pid, *OWN_PORTS), "Sentinel": partial(measure_decisions, run, sentinel.pid, *ports)}
    run.compare("Decisions", products, jvms=["Sentinel"])


BENCHMARK = Benchmark(METHOD, measure, ["diwan"], ["sentinel"], headline=Headline("Token: Sentinel", f"64 in flight: {CPU.name}", "Sentinel"))
