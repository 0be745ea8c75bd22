"""Guarded calls, and the token server of the cluster-wide rate limits."""

from functools import partial

from runner import INTEROP
from runner.benchmark import CPU, P50_US, RATE, Benchmark, Headline, Run
from runner.processes import options, output_of, parse_records, parse_text, select
from runner.results import DIWAN, Figure, Figures
from testkit import free_ports

from .libraries import compare_libraries

METHOD = """A guarded call is compared with Sentinel 1.8.9 in Java, and with three Rust crates. Every call passes, and Diwan's time excludes
reading the clock. Threads share a resource's counters, so that a threshold is exact. The figure for two threads is bounded by the
transfer of those cache lines. The token server is compared with Sentinel's, and the Java client shares the cores with the server."""

SENTINEL = INTEROP / "sentinel/run.sh"
OWN_PORTS = [18730, 8719]

ONE_THREAD = Figure("one thread", "ns")
TWO_THREADS = Figure("two threads", "ns")
NO_RULES = "No rules"
FLOW_RULE = "A flow rule"
BOTH_RULES = "A flow rule and a breaker"
# For each library in the report of bench/guard, the patterns of its figures by case.
RUST_LIBRARIES = {
    DIWAN: {
        NO_RULES: {"diwan: no rules +#": ONE_THREAD},
        BOTH_RULES: {
            "diwan: limit, breaker, statistics +#": ONE_THREAD,
            "diwan: with rules, two threads +#": TWO_THREADS,
            "a resource with two rules +#": Figure("memory of a resource", "B"),
        },
    },
    "`sentinel-core`": {FLOW_RULE: {"sentinel-core: limit +#": ONE_THREAD, "sentinel-core: limit, two threads +#": TWO_THREADS}},
    "`governor`": {FLOW_RULE: {"governor: limit +#": ONE_THREAD}},
    "`failsafe`": {"A breaker": {"failsafe: breaker +#": ONE_THREAD}},
}


def measure_java_calls(run: Run) -> Figures:
    cases = {"none": NO_RULES, "flow": FLOW_RULE, "both": BOTH_RULES}
    output = output_of(SENTINEL, "bench", *options(rounds=3, calls=run.size(1_000_000, quick=1_000)))

    figures: Figures = {}
    for record in parse_records(output):
        figures |= select(record, cases[record["rules"]], cpu_ns_per_call_median=ONE_THREAD if record["threads"] == 1 else TWO_THREADS)
    return figures


def measure_calls(run: Run) -> dict[str, Figures]:
    report = output_of(run.program("diwan-bench-guard"), variables={"HOME": str(run.work)})

    libraries: dict[str, Figures] = {DIWAN: {}, "Sentinel": measure_java_calls(run)}
    for library, cases in RUST_LIBRARIES.items():
        for case, patterns in cases.items():
            libraries.setdefault(library, {}).update(parse_text(report, case, patterns))
    return libraries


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
    compare_libraries(run, "Guarded call", partial(measure_calls, run))

    node = run.start_node(["quota"], ports=OWN_PORTS)
    ports = free_ports(2)
    sentinel = run.start("Sentinel", [SENTINEL, "server", "--port", ports[0]], ports, {"SENTINEL_OPTS": f"-Dcsp.sentinel.api.port={ports[1]}"})

    products = {DIWAN: partial(measure_decisions, run, node.pid, *OWN_PORTS), "Sentinel": partial(measure_decisions, run, sentinel.pid, *ports)}
    run.compare("Decisions", products, jvms=["Sentinel"])


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan", "diwan-bench-guard"], ["sentinel"], headline=Headline("Token", f"64 in flight: {CPU.name}", ["Sentinel"])
)
