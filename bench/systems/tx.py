"""The transaction coordinator."""

from functools import partial

from runner import BENCH, INTEROP
from runner.benchmark import CPU, MEMORY, P50_US, P99_US, RATE, Benchmark, Headline, Run
from runner.peers import build_with_maven
from runner.processes import options, output_of, parse_records, select
from runner.results import DIWAN, Figure, Figures
from testkit import free_port, free_ports

from .node import time_start_ms
from .tx_at import compare_at

METHOD = """Compared with Seata 2.0.0. Except in AT mode, each transaction is an empty begin and commit. Diwan responds once the
transaction is finished and on disk, and Seata's file store responds before either. The *null* server responds immediately, so it
shows the limit of the Java client, which shares the cores with the server."""

FILE_STORE = "Seata, file store"
RAFT_STORE = "Seata, Raft store"
NULL_SERVER = "Null server"
OWN_PORT = 8091


def start_seata(run: Run, store: str) -> tuple[int, int]:
    port, console_port, raft_port = free_ports(3)
    variables = {"RUN": run.directory(), "PORT": port, "CONSOLE_PORT": console_port, "RAFT_PORT": raft_port}
    return port, run.start("Seata", [BENCH / "seata-server/run.sh", store], [port], variables).pid


def measure_java_client(run: Run, port: int, pid: int) -> Figures:
    arguments = options(tc=f"127.0.0.1:{port}", in_flight="64,256", warmup=run.size(15, quick=3), seconds=run.seconds, rounds=1, server_pid=pid)

    figures: Figures = {}
    for record in parse_records(output_of(INTEROP / "seata/run.sh", "tm-bench", *arguments)):
        figures |= select(record, f"{record['in_flight']} in flight", server_cpu_us_per_tx=CPU, tx_per_s=RATE)
    return figures


def measure_native_client(run: Run, port: int, pid: int) -> Figures:
    def load(**more: object) -> dict[str, float]:
        return parse_records(output_of(run.program("txload"), *options(tc=f"127.0.0.1:{port}", pid=pid, seconds=run.seconds, **more)))[0]

    fastest = load(in_flight=1024)
    figures = select(fastest, "1,024 in flight", server_cpu_us_per_tx=CPU, tx_per_s=RATE)
    figures |= select(load(in_flight=1), "1 in flight", p50_us=P50_US)
    return figures | select(load(in_flight=1024, rate=int(fastest["tx_per_s"] / 2)), "Half of the maximum rate", p99_us=P99_US)


def measure_open_transactions(run: Run) -> Figures:
    with run.scope():
        node = run.start_node(["tx"])
        output = output_of(run.program("txload"), *options(pid=node.pid, open=run.size(100_000, quick=1_000)))
        figures = select(parse_records(output)[0], "100,000 open transactions", server_rss_mb=MEMORY)

        output_of(run.program("txload"), *options(open=run.size(900_000, quick=1_000)))
        node.kill()
        return figures | {Figure("A million open transactions: restart after `kill -9`, until ready", "ms"): time_start_ms(node)}


def measure(run: Run) -> None:
    with run.scope():
        null_port = free_port()
        servers = {
            DIWAN: (OWN_PORT, run.start_node(["tx"]).pid),
            FILE_STORE: start_seata(run, "file"),
            RAFT_STORE: start_seata(run, "raft"),
            NULL_SERVER: (null_port, run.start("txnull", [run.program("txnull"), f"--listen=127.0.0.1:{null_port}"], [null_port]).pid),
        }
        products = {product: partial(measure_java_client, run, *server) for product, server in servers.items()}
        run.compare("Java client", products, jvms=[FILE_STORE, RAFT_STORE])
        run.compare("Rust generator", {DIWAN: partial(measure_native_client, run, *servers[DIWAN])})
        compare_at(run, {product: servers[product] for product in (DIWAN, FILE_STORE)}, jvms=[FILE_STORE])

    run.compare("Size", {DIWAN: partial(measure_open_transactions, run)})


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan", "txload", "txnull"], ["seata", "mariadb"], partial(build_with_maven, BENCH / "seata-server"),
    Headline("Transaction", f"64 in flight: {CPU.name}", [FILE_STORE], NULL_SERVER),
)
