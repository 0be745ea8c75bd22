"""SOFARPC's protocol, and the cost of `#[diwan::main]`."""

import socket
import time
from functools import partial
from pathlib import Path

from runner import BENCH
from runner.benchmark import CPU, MEMORY, P50_US, P99_US, RATE, Benchmark, Headline, Run
from runner.peers import build_with_maven
from runner.processes import LOAD_CORE, SERVER_CORE, Record, in_case, options, output_of, parse_records, parse_text, resident_mib, select
from runner.results import DIWAN, Figure, Figures
from testkit import Server, free_port

METHOD = """Compared with SOFARPC 5.13.2, without SOFATracer. The server and the generator have one core each, and the generator
replays frames of the Java client. A case is a number of connections times the requests in flight on each. The *bare* server
returns constant bytes, so it shows the cost of the system calls alone. With one request in flight per connection, they bound the
result."""

SOFARPC = "SOFARPC"
BARE = "Bare"
# The name of each recorded request, and a text that its response must contain.
PAYLOADS = {
    "echo100": ("Echo of 100 B", "0123456789abcdef" * 6),
    "echo1k": ("Echo of 1 KiB", "0123456789abcdef" * 60),
    "order": ("Object with 20 fields", "ORD-2020-0327-000000042"),
}
CASES = [("echo100", 1, 1), ("echo100", 100, 1), *((payload, 10, in_flight) for payload in PAYLOADS for in_flight in (20, 100))]
JAVA = [
    "java", "-Xmx1g", "-Dmodule.load.list=*,!sofaTracer",
    *(f"--add-opens=java.base/java.{package}=ALL-UNNAMED" for package in ("lang", "util", "math")),
    "-cp", f"{BENCH}/java/target/bench-java-1.jar:{BENCH}/java/target/lib/*", "com.diwan.bench.Main",
]
BOLT_RESPONSE_HEADER_BYTES = 20
# A service that `#[diwan::main]` starts listens on SOFARPC's default port.
DEFAULT_PORT = 12200


def replay(run: Run, wire: str, port: int, pid: int, payload: str, connections: int, in_flight: int, **more: object) -> Record:
    """Sends a recorded request in a loop."""
    arguments = options(
        addr=f"127.0.0.1:{port}", template=BENCH / f"frames/{wire}-{payload}.bin", expect=PAYLOADS[payload][1],
        connections=connections, in_flight=in_flight, warmup=1, seconds=run.seconds, pid=pid, **more,
    )
    return parse_records(output_of(*LOAD_CORE, run.program("rpcload"), wire, *arguments))[0]


def call_echo(port: int) -> bytes:
    """Returns the response to one call, or nothing if the call has failed."""
    with socket.create_connection(("127.0.0.1", port), timeout=5) as connection, connection.makefile("rb") as stream:
        connection.sendall((BENCH / "frames/bolt-echo100.bin").read_bytes())
        header = stream.read(BOLT_RESPONSE_HEADER_BYTES)
        if header[10:12] != b"\0\0":
            return b""
        lengths = (header[12:14], header[14:16], header[16:20])
        return header + stream.read(sum(int.from_bytes(length, "big") for length in lengths))


def start_server(run: Run, product: str, port: int, response: Path | None = None) -> Server:
    commands: dict[str, list[object]] = {
        DIWAN: [run.program("echo"), "--addr", f"127.0.0.1:{port}"],
        SOFARPC: [*JAVA, "server", port, "20,200,10000"],
        BARE: [run.program("bare"), f"127.0.0.1:{port}", response],
        "With `#[diwan::main]`": [run.program("booted")],
    }
    return run.start(product, [*SERVER_CORE, *commands[product]], [], ready=lambda: call_echo(port))


def measure_calls(run: Run, server: Server, port: int, cases: list[tuple[str, int, int]]) -> Figures:
    figures: Figures = {}
    for payload, connections, in_flight in cases:
        record = replay(run, "bolt", port, server.pid, payload, connections, in_flight)
        figures |= select(record, f"{PAYLOADS[payload][0]}, {connections} × {in_flight}", cpu_us_per_req=CPU, req_per_s=RATE)

    record = replay(run, "bolt", port, server.pid, "echo100", 10, 20, rate=run.size(5_000, quick=200))
    return figures | select(record, "Echo of 100 B, 5,000 per second", p50_us=P50_US, p99_us=P99_US, rss_mb=MEMORY)


def measure_start(run: Run, product: str) -> Figures:
    with run.scope():
        started = time.monotonic()
        server = start_server(run, product, DEFAULT_PORT)
        figures = {Figure("Time to the first response", "ms"): (time.monotonic() - started) * 1000}
        figures[in_case("After the start", MEMORY)] = resident_mib(server.pid)
        if product == SOFARPC:
            return figures
        return figures | select(replay(run, "bolt", DEFAULT_PORT, server.pid, "echo100", 4, 8), "Echo of 100 B, 4 × 8", cpu_us_per_req=CPU)


def measure_hessian(*command: object) -> Figures:
    patterns = {"encode[^:]*: median # ns": Figure("encoding", "ns"), "decode[^:]*: median # ns": Figure("decoding", "ns")}
    return parse_text(output_of(*LOAD_CORE, *command), PAYLOADS["order"][0], patterns)


def measure_allocations(run: Run) -> Figures:
    patterns = {"ready: #": Figure("ready at its first poll", "count"), "pending: #": Figure("not ready at its first poll", "count")}
    return parse_text(output_of(run.program("allocations")), "Method", patterns)


def measure(run: Run) -> None:
    with run.scope():
        ports = {product: free_port() for product in (DIWAN, SOFARPC, BARE)}
        servers = {product: start_server(run, product, ports[product]) for product in (DIWAN, SOFARPC)}
        response = run.directory() / "response"
        response.write_bytes(call_echo(ports[DIWAN]))
        bare = start_server(run, BARE, ports[BARE], response)

        products = {product: partial(measure_calls, run, server, ports[product], CASES) for product, server in servers.items()}
        products[BARE] = partial(measure_calls, run, bare, ports[BARE], [case for case in CASES if case[0] == "echo100"])
        run.compare("Calls", products, jvms=[SOFARPC])

    run.compare("Start", {product: partial(measure_start, run, product) for product in (DIWAN, "With `#[diwan::main]`", SOFARPC)})
    run.compare("Hessian", {DIWAN: partial(measure_hessian, run.program("hessian")), SOFARPC: partial(measure_hessian, *JAVA, "hessianbench")})
    run.compare("Allocations of the server per request", {DIWAN: partial(measure_allocations, run)})


BENCHMARK = Benchmark(
    METHOD, measure, ["echo", "booted", "bare", "hessian", "allocations", "rpcload"], ["java"], partial(build_with_maven, BENCH / "java"),
    Headline("RPC call", f"Echo of 100 B, 100 × 1: {CPU.name}", [SOFARPC], BARE),
)
