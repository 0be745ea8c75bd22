"""The trace store."""

from functools import partial

from runner.benchmark import CPU, MEMORY, P50_MS, P99_MS, RATE, Benchmark, Headline, Run
from runner.peers import find_program, install_wheel
from runner.processes import options, output_of, parse_text
from runner.results import DIWAN, Figure, Figures
from testkit import free_ports

from .libraries import compare_libraries

METHOD = """Each round sends 10 million spans to a new server, with 8 attributes per span and 5 spans per trace. Diwan parses, stores
and syncs them. Rotel is a collector that only parses and discards them here. Besides parsing, Diwan's cost is deduplication and
compression. A span in an application has 4 attributes, and its cost includes two timestamps. It is compared with OpenTelemetry's SDK
0.33 for Rust."""

INGESTION = {"# us of node CPU": CPU, "# spans/s stored": RATE, "# MiB": MEMORY}


def send_spans(run: Run, port: int, pid: int, **more: object) -> str:
    return output_of(run.program("traceload"), *options(otlp=f"127.0.0.1:{port}", pid=pid, spans=run.size(10_000_000, quick=50_000), **more))


def measure_diwan(run: Run) -> Figures:
    with run.scope():
        node = run.start_node(["observe"])
        report = send_spans(run, 4318, node.pid, data=node.data / "observe", questions=run.size(1_000, quick=5))

    return (
        parse_text(report, "Spans", INGESTION | {"# bytes per span": Figure("disk space each", "B")})
        | parse_text(report, "Lookup by ID", {"by ID: p50 #": P50_MS, "by ID: .* p99 #": P99_MS})
        | parse_text(report, "Search by service and attribute", {"attribute: p50 #": P50_MS, "attribute: .* p99 #": P99_MS})
    )


def measure_rotel(run: Run) -> Figures:
    grpc_port, http_port = free_ports(2)
    arguments = options(exporter="blackhole", otlp_grpc_endpoint=f"127.0.0.1:{grpc_port}", otlp_http_endpoint=f"127.0.0.1:{http_port}")
    with run.scope():
        rotel = run.start("Rotel", [find_program("rotel", "rotel-agent"), "start", *arguments], [http_port])
        return parse_text(send_spans(run, http_port, rotel.pid, questions=0), "Spans", INGESTION)


def measure_ingestion(run: Run) -> Figures:
    report = output_of(run.program("ingest"), 1, variables={"TMPDIR": str(run.work)})
    patterns = {"decoded: .* # spans/s": Figure("only parsed", "/s"), "synced: .* # spans/s": Figure("parsed, stored and synced", "/s")}
    return parse_text(report, "Spans", patterns)


def measure_recording(run: Run) -> dict[str, Figures]:
    # The empty prefix selects all cases.
    report = output_of(run.program("diwan-bench-spans"), "", run.size(3, quick=1))
    direct = Figure("directly", "ns")
    through_tracing = Figure("through `tracing`", "ns")

    own = parse_text(report, "Recording a span", {"diwan: operation: #": direct, "diwan: tracing span: #": through_tracing})
    peer = parse_text(report, "Recording a span", {"(?m)^opentelemetry: #": direct, "tracing-opentelemetry: #": through_tracing})
    return {DIWAN: own | measure_digest_log(run), "OpenTelemetry": peer}


def measure_digest_log(run: Run) -> Figures:
    report = output_of(run.program("spans"), variables={"TMPDIR": str(run.work)})
    return parse_text(report, "Writing a SOFATracer digest line", {"digest log: #": Figure("CPU", "ns")})


def measure(run: Run) -> None:
    run.compare("Store", {DIWAN: partial(measure_diwan, run), "Rotel": partial(measure_rotel, run)})
    run.compare("One core, without the network", {DIWAN: partial(measure_ingestion, run)})
    compare_libraries(run, "Application", partial(measure_recording, run))


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan", "traceload", "spans", "diwan-bench-spans", "ingest"], install=partial(install_wheel, "rotel", "0.0.1a15"),
    headline=Headline("Span", f"Spans: {CPU.name}", ["Rotel"]),
)
