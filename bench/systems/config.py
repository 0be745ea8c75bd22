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
from runner.benchmark import CPU, MEMORY, P50_MS, P99_MS, Benchmark, Headline, Run
from runner.processes import options, output_of, parse_records, select
from runner.results import DIWAN, Figure, Figures
from testkit import Node, Server, free_port, http_request

METHOD = """Compared with Nacos 2.2.4, with the Java client 3.2.1. The time until a listener has a change includes the client's two
requests and its snapshot files. The cost of a push includes those requests. The crowds of listeners share the cores with the node."""

OWN_PORT = 8848
APOLLO_ADDRESS = "127.0.0.1:8080"


def responds(port: int) -> bool:
    return http_request(f"127.0.0.1:{port}", "GET", "/nacos/v1/cs/configs?dataId=none&group=none")[0] in (200, 404)


def start_nacos(run: Run, port: int) -> Server:
    return run.start("Nacos", [INTEROP / "nacos-server/run.sh"], [], {"PORT": port, "RUN": run.directory()}, ready=partial(responds, port))


def measure_start(run: Run, product: str) -> Figures:
    with run.scope():
        started = time.monotonic()
        if product == DIWAN:
            run.start_node(["config", "registry"], ready=partial(responds, OWN_PORT))
        else:
            start_nacos(run, free_port(1000, 1001))
        return {Figure("Time to the first response", "ms"): (time.monotonic() - started) * 1000}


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
    changes = parse_records(output_of(run.program("configload"), *options(clients=run.size(10_000, quick=50), changes=3)))
    return {
        Figure("10,000 Nacos listeners", "ms"): statistics.median(change["last_ms"] for change in changes),
        Figure("1,000 long polls of Apollo clients", "ms"): time_long_polls_ms(node, run.size(1_000, quick=20)),
    }


def measure(run: Run) -> None:
    run.compare("Start", {product: partial(measure_start, run, product) for product in (DIWAN, "Nacos")})

    node = run.start_node(["config", "registry"], ports=[OWN_PORT])
    with run.scope():
        port = free_port(1000, 1001)
        nacos = start_nacos(run, port)
        products = {DIWAN: partial(measure_java_client, run, OWN_PORT, node.pid), "Nacos": partial(measure_java_client, run, port, nacos.pid)}
        run.compare("Java client", products, jvms=["Nacos"])

    run.compare("Time until all clients have a change", {DIWAN: partial(measure_crowds, run, node)})


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan", "configload"], ["nacos", "nacos-server"], headline=Headline("Configuration push: Nacos", f"Push: {CPU.name}", "Nacos")
)
