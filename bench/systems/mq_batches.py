"""Batches of small messages, next to Kafka and NATS JetStream."""

import re
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from runner import BENCH
from runner.benchmark import CPU, RATE, Benchmark, Headline, Run
from runner.peers import PEERS, build_with_maven, install_go_programs
from runner.processes import cpu_s, in_case, options, output_of, parse_text
from runner.results import DIWAN, Figures
from testkit import free_port, free_ports

METHOD = """Compared with Kafka 4.4.0 and NATS JetStream 2.15.3. Each product has one node, and syncs a message to disk before it
acknowledges it: Kafka with `log.flush.interval.messages=1` and `acks=all`, and NATS with `sync_interval: always`. Neither does so
by default, so these figures do not describe their usual setup. Each product's own generator shares the cores with the server. It
keeps 32 batches of 64 messages of 128 B in flight, over 8 queues, partitions or streams, without compression. Diwan and Kafka
have 4 connections. NATS has 32 and receives atomic batches, because it syncs each message of an asynchronous publish separately.
Kafka and NATS are bounded by their syncs, of which Kafka makes three for each batch and NATS at least four, so larger batches
would raise their rates."""

CASE = "Batches of 64 messages of 128 B"
KAFKA = "Kafka"
NATS = "NATS JetStream"

MESSAGE_BYTES = 128
BATCH_MESSAGES = 64
BATCHES_IN_FLIGHT = 32
CONNECTIONS = 4
QUEUES = 8

KAFKA_JAVA = ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{BENCH}/kafka-server/target/lib/*"]
# These are the options of Kafka's start scripts.
KAFKA_JVM_OPTIONS = [
    "-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:MaxInlineLevel=15",
]
# A batch has a header of 61 B, and each record adds 9 or 10 B to its value. A further record does not fit.
KAFKA_BATCH_BYTES = 61 + BATCH_MESSAGES * (MESSAGE_BYTES + 10)
NATS_PACKAGES = {"github.com/nats-io/nats-server/v2": "v2.15.3", "github.com/nats-io/natscli/nats": "v0.5.0"}


@dataclass
class CountedLoad:
    """Measures a peer whose generator sends a number of messages. The previous rate determines that number."""

    server_pid: int
    send: Callable[[int], None]
    # The first guess is low, so that a cold or slow server finishes soon.
    rate: float = 10_000

    def measure(self, seconds: int) -> Figures:
        # Every connection sends the same number of whole batches.
        in_flight = BATCHES_IN_FLIGHT * BATCH_MESSAGES
        messages = max(round(self.rate * seconds / in_flight), 1) * in_flight

        cpu_before_s = cpu_s(self.server_pid)
        started = time.monotonic()
        self.send(messages)
        self.rate = messages / (time.monotonic() - started)
        cpu_us = (cpu_s(self.server_pid) - cpu_before_s) * 1e6 / messages

        return {in_case(CASE, CPU): cpu_us, in_case(CASE, RATE): self.rate}


def measure_diwan(run: Run) -> Figures:
    shape = options(bytes=MESSAGE_BYTES, batch=BATCH_MESSAGES, connections=CONNECTIONS, in_flight=BATCHES_IN_FLIGHT // CONNECTIONS, queues=QUEUES)

    # The node stops after its turn, so that its background work does not slow down a peer.
    with run.scope():
        node = run.start_node(["mq"])
        command = [run.program("mqload"), "--pid", node.pid, *shape]
        # These messages leave segments to seal, so the measurement includes that work from its start.
        output_of(*command, "--fill", run.size(2_000_000, quick=10_000))
        return parse_text(output_of(*command, "--seconds", run.seconds), CASE, {"# us of node CPU": CPU, "# messages/s": RATE})


def start_kafka(run: Run) -> CountedLoad:
    port, controller_port = free_ports(2)
    directory = run.directory()
    settings = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": f"1@127.0.0.1:{controller_port}",
        "log.dirs": directory / "data",
        "num.partitions": QUEUES,
        "log.flush.interval.messages": 1,
    }
    config = directory / "server.properties"
    config.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    output_of(*KAFKA_JAVA, "kafka.tools.StorageTool", "format", *options(config=config, cluster_id="bench"))
    server = run.start(KAFKA, [*KAFKA_JAVA, *KAFKA_JVM_OPTIONS, "kafka.Kafka", config], [port])
    return CountedLoad(server.pid, start_kafka_producers(run, port))


def start_kafka_producers(run: Run, port: int) -> Callable[[int], None]:
    """Starts the JVM of the generators, and returns a function that sends a number of messages through it."""
    # Without a file, the generator spends its time on random payloads.
    payload = run.directory() / "payload"
    payload.write_text("x" * MESSAGE_BYTES)
    arguments = [
        *options(bootstrap_server=f"127.0.0.1:{port}", topic="load", payload_file=payload, throughput=-1, reporting_interval=3_600_000),
        "--command-property", "acks=all", "compression.type=none",
        # An idempotent producer can stall on a topic that is still being created, until its first batches expire.
        "enable.idempotence=false",
        # A producer's buffer limits its batches in flight.
        f"batch.size={KAFKA_BATCH_BYTES}", f"buffer.memory={KAFKA_BATCH_BYTES * BATCHES_IN_FLIGHT // CONNECTIONS}",
    ]

    command = [*KAFKA_JAVA, "-Xmx512m", f"{BENCH}/kafka-server/Producers.java", str(CONNECTIONS)]
    producers = run.resources.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    def send(messages: int) -> None:
        assert producers.stdin and producers.stdout
        print("--num-records", messages // CONNECTIONS, *arguments, sep="\t", file=producers.stdin, flush=True)

        acknowledged = 0
        for line in producers.stdout:
            if line == "finished\n":
                break
            acknowledged += sum(map(int, re.findall(r"(\d+) records sent", line)))

        if acknowledged != messages:
            raise RuntimeError(f"Kafka has acknowledged {acknowledged} of {messages} messages")

    return send


def start_nats(run: Run) -> CountedLoad:
    port = free_port()
    directory = run.directory()
    config = directory / "nats.conf"
    config.write_text(f'listen: "127.0.0.1:{port}"\njetstream {{ store_dir: "{directory}", sync_interval: always }}\n')
    server = run.start(NATS, [PEERS / "nats/nats-server", "--config", config], [port])

    def publish(messages: int, stream: int) -> None:
        # A client has one atomic batch in flight. It fails unless all its batches are acknowledged.
        shape = options(size=MESSAGE_BYTES, batch=BATCH_MESSAGES, clients=BATCHES_IN_FLIGHT // QUEUES, msgs=messages)
        output_of(
            PEERS / "nats/nats", "--no-context", "--server", f"127.0.0.1:{port}", "bench", "js", "pub", "atomic", f"load{stream}",
            "--stream", f"load{stream}", "--create", "--no-progress", *shape,
        )

    def send(messages: int) -> None:
        with ThreadPoolExecutor(QUEUES) as executor:
            list(executor.map(partial(publish, messages // QUEUES), range(QUEUES)))

    return CountedLoad(server.pid, send)


def measure(run: Run) -> None:
    kafka = start_kafka(run)
    nats = start_nats(run)

    # NATS needs no warm-up, but the number of messages in a round depends on this rate.
    nats.measure(run.seconds)

    products = {DIWAN: partial(measure_diwan, run), KAFKA: partial(kafka.measure, run.seconds), NATS: partial(nats.measure, run.seconds)}
    run.compare("Synced batches", products, jvms=[KAFKA])


def install() -> None:
    build_with_maven(BENCH / "kafka-server")
    install_go_programs("nats", NATS_PACKAGES)


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan", "mqload"], ["java", "go"], install,
    Headline("Message in a synced batch", f"{CASE}: {CPU.name}", [KAFKA]),
)
