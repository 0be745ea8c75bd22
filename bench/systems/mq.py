"""The message queue on one node."""

import time
from functools import partial
from typing import NamedTuple

from runner import INTEROP
from runner.benchmark import CPU, MEMORY, P50_MS, P99_MS, RATE, Benchmark, Headline, Run
from runner.processes import Record, in_case, options, output_of, parse_json_lines, parse_text, resident_mib, select
from runner.results import DIWAN, Figure, Figures
from testkit import Node, eventually, free_port

from .remoting import RemotingClient

METHOD = """Compared with RocketMQ 5.5 and its Java client, which shares the cores with the server. Diwan and `SYNC_FLUSH` acknowledge
a message once it is on disk, and `ASYNC_FLUSH` does so earlier. RocketMQ's figures include its name server. It rejects sends
when it is overloaded, and the rates count only those that succeed. The *null* server acknowledges and discards each message, so it
shows the limit. The other tables use the Rust generator, with batches of 64 messages of 128 B unless noted."""

SYNC_FLUSH = "RocketMQ, `SYNC_FLUSH`"
ASYNC_FLUSH = "RocketMQ, `ASYNC_FLUSH`"
NULL_SERVER = "Null server"
OWN_NAME_SERVER_PORT = 9876
OWN_BROKER_PORT = 10911
GET_BROKER_CLUSTER_INFO = 106


class Broker(NamedTuple):
    name_server_port: int
    pids: list[str]


def start_rocketmq(run: Run, flush: str) -> Broker:
    name_server_port = free_port()
    broker_port = free_port(1, -2)
    variables = {"NAMES": name_server_port, "BROKER": broker_port, "RUN": run.directory()}
    server = run.start("RocketMQ", [INTEROP / "rocketmq-server/run.sh", flush], [name_server_port, broker_port], variables)

    name_server = RemotingClient(name_server_port)
    eventually("the broker has registered", lambda: f":{broker_port}".encode() in name_server.request(GET_BROKER_CLUSTER_INFO, {}))
    return Broker(name_server_port, output_of("pgrep", "-g", server.pid).split())


def start_null_server(run: Run) -> Broker:
    port = free_port()
    return Broker(port, [str(run.start("mqnull", [run.program("mqnull"), f"--listen=127.0.0.1:{port}"], [port]).pid)])


def check_delivery(latency: dict[str, float], seconds: int) -> None:
    """Raises an error if a message failed or was lost, because the percentiles would omit it."""
    # The client never sends early, so it counts every message that is due in the measured period.
    # The boundary can only add messages: those of the warm-up that are sent late.
    sent = latency["sent_per_s"] * seconds
    if latency["received"] < sent:
        raise RuntimeError(f"the consumer received only {latency['received']} of {sent} messages: {latency}")


def run_java_client(broker: Broker, mode: str, **more: object) -> list[Record]:
    return parse_json_lines(output_of(INTEROP / "rocketmq/run", mode, *options(namesrv=f"127.0.0.1:{broker.name_server_port}", **more)))


def measure_single_sends(run: Run, broker: Broker) -> Figures:
    durations = {"seconds": run.seconds, "warmup": run.size(15, quick=5)}

    figures: Figures = {}
    for record in run_java_client(broker, "bench", pids=",".join(broker.pids), in_flight="64,1024", floor=run.work, **durations):
        case = f"{record['bytes']:,} B, {record['in_flight']:,} in flight"
        figures |= select(record, case, server_cpu_us_per_msg=CPU, msgs_per_s=RATE, errors=Figure("failed sends", "count"))
    return figures


def measure_java_client(run: Run, broker: Broker) -> Figures:
    figures = measure_single_sends(run, broker)

    latency_seconds = 2 * run.seconds
    latency = run_java_client(broker, "latency", rate=run.size(500, quick=50), seconds=latency_seconds)[0]
    check_delivery(latency, latency_seconds)

    figures |= select(latency, "From send to callback, 500 per second", p50_ms=P50_MS, p99_ms=P99_MS)
    return figures | {in_case("After the load", MEMORY): sum(resident_mib(int(pid)) for pid in broker.pids)}


def send(run: Run, node: Node, *arguments: object) -> str:
    """Runs the Rust generator, and returns its report."""
    return output_of(run.program("mqload"), *options(pid=node.pid, seconds=run.seconds), *arguments)


def parse_sends(report: str, case: str) -> Figures:
    return parse_text(report, case, {"# us of node CPU": CPU, "# messages/s": RATE})


def measure_batches(run: Run, scrub_interval_s: int) -> Figures:
    with run.scope():
        node = run.start_node(["mq"], f"storage.scrub_interval_s = {scrub_interval_s}")
        # A pass of the scrub over these messages takes longer than its interval.
        send(run, node, "--fill", run.size(2_000_000, quick=10_000))
        return parse_sends(send(run, node), "Batches")


def measure_full_node(run: Run) -> Figures:
    case = "10 million messages in 1,000 queues"
    with run.scope():
        node = run.start_node(["mq"])
        send(run, node, *options(fill=run.size(10_000_000, quick=20_000), queues=1000, batch=256))
        figures = {Figure(f"{case}: memory at the end of the load", "MiB"): resident_mib(node.pid)}

        node.kill()
        started = time.monotonic()
        node.spawn()
        send(run, node, "--until-served")
        figures[Figure(f"{case}: time from a start after `kill -9` to the first write", "ms")] = (time.monotonic() - started) * 1000

        # The node seals the rest of the log meanwhile.
        time.sleep(run.size(10, quick=1))
        return figures | {Figure(f"{case}: memory 10 s after that start", "MiB"): resident_mib(node.pid)}


def measure(run: Run) -> None:
    with run.scope():
        node = run.start_node(["mq"], ports=[OWN_BROKER_PORT])
        brokers = {
            DIWAN: Broker(OWN_NAME_SERVER_PORT, [str(node.pid)]),
            SYNC_FLUSH: start_rocketmq(run, "sync"),
            ASYNC_FLUSH: start_rocketmq(run, "async"),
        }
        products = {product: partial(measure_java_client, run, broker) for product, broker in brokers.items()}
        products[NULL_SERVER] = partial(measure_single_sends, run, start_null_server(run))
        run.compare("Single sends", products, jvms=[SYNC_FLUSH, ASYNC_FLUSH])

    run.compare("Rust generator", {DIWAN: partial(measure_batches, run, 0), "With a continuous scrub": partial(measure_batches, run, 1)})
    run.compare("Size", {DIWAN: partial(measure_full_node, run)})


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan", "mqload", "mqnull"], ["rocketmq", "rocketmq-server"],
    headline=Headline("Message of 1 KiB", f"1,024 B, 64 in flight: {CPU.name}", [SYNC_FLUSH], NULL_SERVER),
)
