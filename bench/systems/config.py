"""Configuration push and Nacos' naming."""

import http.client
import json
import statistics
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial

from runner import INTEROP
from runner.benchmark import CPU, MEMORY, P50_MS, P99_MS, RATE, Benchmark, Headline, Run
from runner.peers import PEERS, install_crate
from runner.processes import Record, cpu_s, in_case, options, output_of, parse_records, parse_text, select
from runner.results import DIWAN, Figure, Figures
from testkit import Node, free_port, http_request

METHOD = """Compared with Nacos 3.1 and r-nacos 0.8.8, without logins. The Java client has version 3.2.1. The time until a listener has
a change includes the client's two requests and its snapshot files. The cost of a push includes the client's requests. The Rust
generator reads and pushes values of 1 KiB. Its 64 registering clients join and leave services that have no subscribers. All clients
share the cores with the server."""

NACOS = "Nacos"
R_NACOS = "r-nacos"
OWN_PORT = 8848
APOLLO_ADDRESS = "127.0.0.1:8080"


def responds(port: int) -> bool:
    return http_request(f"127.0.0.1:{port}", "GET", "/nacos/v1/cs/configs?dataId=none&group=none")[0] in (200, 404)


def start_diwan(run: Run) -> tuple[int, int]:
    return OWN_PORT, run.start_node(["config", "registry"], ready=partial(responds, OWN_PORT)).pid


def start_nacos(run: Run) -> tuple[int, int]:
    # The gRPC ports and the Raft port follow from the HTTP port.
    port = free_port(1000, 1001, -1000)
    properties = [f"--nacos.server.main.port={port}", f"--nacos.console.port={free_port()}"]
    properties += [f"--nacos.core.auth.{name}=false" for name in ("enabled", "admin.enabled", "console.enabled")]

    command = [INTEROP / "nacos3/server/run", run.directory(), *properties]
    return port, run.start(NACOS, command, [], {"JAVA_OPTIONS": "-Xms1g -Xmx1g"}, ready=partial(responds, port)).pid


def start_r_nacos(run: Run) -> tuple[int, int]:
    port = free_port(1000, 2000)
    variables = {"RNACOS_HTTP_PORT": port, "RNACOS_DATA_DIR": run.directory(), "RUST_LOG": "error"}
    return port, run.start(R_NACOS, [PEERS / "bin/rnacos"], [port + 1000], variables, ready=partial(responds, port)).pid


# Each function returns the server's HTTP port and its process ID.
SERVERS = {DIWAN: start_diwan, NACOS: start_nacos, R_NACOS: start_r_nacos}


def measure_start(run: Run, product: str) -> Figures:
    with run.scope():
        started = time.monotonic()
        SERVERS[product](run)
        return {Figure("Time to the first response", "ms"): (time.monotonic() - started) * 1000}


def measure_calls(run: Run, port: int, pid: int, case: str, *mode: str) -> Figures:
    before_s = cpu_s(pid)
    report = output_of(run.program("configload"), f"127.0.0.1:{port}", "--clients=64", *mode)
    used_s = cpu_s(pid) - before_s

    figures = parse_text(report, case, {r"# \w+/s": RATE})
    return {in_case(case, CPU): used_s * 1e6 / (figures[in_case(case, RATE)] * run.seconds)} | figures


def push_changes(run: Run, *arguments: object) -> list[Record]:
    """Returns a record for each change. The generator's first line reports the connecting clients, and is omitted."""
    return parse_records(output_of(run.program("configload"), *arguments))[1:]


def measure_native_clients(run: Run, port: int, pid: int) -> Figures:
    figures = measure_calls(run, port, pid, "Read", *options(query_seconds=run.seconds))
    figures |= measure_calls(run, port, pid, "Registration or deregistration", *options(register_seconds=run.seconds))

    clients = run.size(1_000, quick=20)
    changes = push_changes(run, f"127.0.0.1:{port}", *options(clients=clients, changes=run.seconds, pid=pid))
    return figures | {in_case("Push to 1,000 listeners", CPU): statistics.mean(change["server_cpu_us"] for change in changes) / clients}


def measure_java_client(run: Run, port: int, pid: int) -> Figures:
    sizes = options(changes=run.size(100, quick=5), publishes=run.size(2_000, quick=100), clients=run.size(20, quick=5))
    variables = {"JAVA_OPTIONS": "-DlimitTime=1000000 -Xmx512m"}
    output = output_of(INTEROP / "nacos/nacos", "bench", *options(server=f"127.0.0.1:{port}", pid=pid), *sizes, variables=variables)
    records = {record["case"]: record for record in parse_records(output)}

    return (
        select(records["config-change"], "Until a listener has a change", told_p50_ms=P50_MS, told_p99_ms=P99_MS)
        | select(records["naming-register"], "Until a subscriber has a new instance", told_p50_ms=P50_MS)
        | select(records["cpu-per-publish"], "Durable publish", us=CPU)
        | select(records["cpu-per-push"], "Push", us=CPU, rss_mb=MEMORY)
    )


def time_long_polls_ms(node: Node, count: int) -> float:
    """Returns the time from a publish until `count` waiting Apollo clients have their responses."""

    def publish() -> None:
        node.call("PUT", "/config/v1/items/bench/default/polled", {"content": f"time={time.time_ns()}"})

    def poll_path(notification_id: int) -> str:
        notifications = json.dumps([{"namespaceName": "polled", "notificationId": notification_id}])
        return f"/notifications/v2?appId=bench&cluster=default&notifications={urllib.parse.quote(notifications)}"

    publish()
    newest_id = http_request(APOLLO_ADDRESS, "GET", poll_path(-1))[1][0]["notificationId"]

    with ExitStack() as stack, ThreadPoolExecutor(1) as publisher:
        connections = [stack.enter_context(closing(http.client.HTTPConnection(APOLLO_ADDRESS))) for _ in range(count)]
        for connection in connections:
            connection.request("GET", poll_path(newest_id))
        time.sleep(1)

        started = time.monotonic()
        publisher.submit(publish)
        if not all(connection.getresponse().read() for connection in connections):
            raise RuntimeError("a poll has ended without the change")
        return (time.monotonic() - started) * 1000


def measure_crowds(run: Run, node: Node) -> Figures:
    changes = push_changes(run, *options(clients=run.size(10_000, quick=50), changes=3))
    return {
        Figure("10,000 Nacos listeners", "ms"): statistics.median(change["last_ms"] for change in changes),
        Figure("1,000 long polls of Apollo clients", "ms"): time_long_polls_ms(node, run.size(1_000, quick=20)),
    }


def measure(run: Run) -> None:
    run.compare("Start", {product: partial(measure_start, run, product) for product in SERVERS})

    with run.scope():
        servers = {product: start(run) for product, start in SERVERS.items()}
        for title, measure_clients in {"Java client": measure_java_client, "Rust generator": measure_native_clients}.items():
            run.compare(title, {product: partial(measure_clients, run, *server) for product, server in servers.items()}, jvms=[NACOS])

    node = run.start_node(["config", "registry"], ports=[OWN_PORT])
    run.compare("Time until all clients have a change", {DIWAN: partial(measure_crowds, run, node)})


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan", "configload"], ["nacos", "nacos3-server"], partial(install_crate, "rnacos", "0.8.8", "--features=mimalloc"),
    Headline("Configuration push", f"Push: {CPU.name}", [NACOS, R_NACOS]),
)
