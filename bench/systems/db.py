"""The database proxy."""

import os
import re
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

from runner import BENCH
from runner.benchmark import CPU, MEMORY, P50_MS, RATE, Benchmark, Headline, Run
from runner.peers import build_with_maven
from runner.processes import cpu_s, in_case, output_of, resident_mib
from runner.results import DIWAN, Figure, Figures
from testkit import http_request

from . import db_servers
from .db_servers import DATABASE_PORTS, SHARDED, SINGLE, SORTED, SORTED_SHARDS, Proxy, client_command
from .mysql_client import PASSWORD, USER, Client

METHOD = """Compared with ShardingSphere-Proxy 5.1 and HAProxy 2.6, by sysbench's point select. HAProxy only forwards bytes to one database.
The MariaDB servers share the cores, and sync at every commit. A transfer changes two accounts in two databases. Its bound is three
consecutive syncs, for the prepare, the decision and the commit, which the column *XA without a proxy* shows."""

SHARDINGSPHERE = "ShardingSphere"
ACCOUNTS = 10_000
POINT_SELECT = ["oltp_point_select", "--tables=1", "--table-size=10000"]
IDLE_CLIENTS = 1_000
SNAPSHOT_INTERVAL_S = 0.15


def sysbench(port: int, *arguments: str) -> str:
    login = [f"--mysql-user={USER}", f"--mysql-password={PASSWORD}", "--mysql-db=bank"]
    return output_of("sysbench", "--mysql-host=127.0.0.1", f"--mysql-port={port}", *login, *arguments)


def create_tables(port: int) -> None:
    sysbench(port, *POINT_SELECT, "--auto-inc=off", "prepare")
    with closing(Client(port)) as client:
        client.execute("CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)")
        for first in range(0, ACCOUNTS, 1000):
            client.execute("INSERT INTO account VALUES " + ",".join(f"({account},1000)" for account in range(first, first + 1000)))


def measure_selects(run: Run, proxy: Proxy, case: str, prepared_mode: str) -> Figures:
    figures = {}
    for connections in (8, 32):
        before_s = cpu_s(proxy.pid)
        report = sysbench(proxy.port, *POINT_SELECT, f"--db-ps-mode={prepared_mode}", f"--threads={connections}", f"--time={run.seconds}", "run")
        used_s = cpu_s(proxy.pid) - before_s

        count, rate = map(float, re.findall(r"transactions: +(\d+) +\(([\d.]+)", report)[0])
        figures[in_case(f"{case}, {connections} connections", CPU)] = used_s * 1e6 / count
        figures[in_case(f"{case}, {connections} connections", RATE)] = rate
    return figures


def transfer_through(client: Client, debit: str, credit: str) -> None:
    for sql in ("BEGIN", debit, credit, "COMMIT"):
        client.execute(sql)


def transfer_with_xa(clients: list[Client], decisions: int, *changes: str) -> None:
    """Does the least that a transfer needs: both databases prepare, a file is synced, and both commit."""
    xid = time.time_ns()

    def execute_on_both(*statements: str) -> None:
        for client in clients:
            client.send(*statements)
        for client in clients:
            client.receive(len(statements))

    for client, change in zip(clients, changes, strict=True):
        client.execute(f"XA START '{xid}'")
        client.execute(change)
    execute_on_both(f"XA END '{xid}'", f"XA PREPARE '{xid}'")
    os.pwrite(decisions, xid.to_bytes(128, "little"), 0)
    os.fdatasync(decisions)
    execute_on_both(f"XA COMMIT '{xid}'")


def measure_transfers(run: Run, transfer: Callable[[str, str], None]) -> Figures:
    times_ms = []
    # These accounts are in the first two shards.
    for account in range(0, 4 * run.size(400, quick=10), 4):
        debit = f"UPDATE account SET balance = balance - 1 WHERE id = {account}"
        credit = f"UPDATE account SET balance = balance + 1 WHERE id = {account + 1}"
        started = time.perf_counter()
        transfer(debit, credit)
        times_ms.append((time.perf_counter() - started) * 1000)
    return {in_case("One client", P50_MS): statistics.median(times_ms)}


def measure_snapshots(run: Run, writer: Client, reader: Proxy) -> Figures:
    def read_paused_ms() -> float:
        metrics = http_request(reader.admin, "GET", "/metrics")[1]
        return int(re.findall(r"^diwan_db_snapshot_pause_microseconds_total (\S+)", metrics, re.MULTILINE)[0]) / 1000

    def transfer_repeatedly() -> None:
        deadline = time.monotonic() + run.seconds
        while time.monotonic() < deadline:
            measure_transfers(run, partial(transfer_through, writer))

    pauses_ms = []
    with closing(Client(reader.port)) as client, ThreadPoolExecutor(1) as executor:
        load = executor.submit(transfer_repeatedly)
        while not load.done():
            time.sleep(SNAPSHOT_INTERVAL_S)
            before_ms = read_paused_ms()
            client.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT", "COMMIT")
            pauses_ms.append(read_paused_ms() - before_ms)
        load.result()
    return {in_case("Pause of another proxy's commits", P50_MS): statistics.median(pauses_ms)}


def create_large_table(run: Run, rows: int) -> None:
    with run.scope(), closing(Client(db_servers.start_diwan(run, SORTED).port)) as client:
        client.execute("CREATE TABLE big (id BIGINT PRIMARY KEY, name CHAR(20), INDEX (name))")
    for shard in range(SORTED_SHARDS):
        source = f"SELECT seq * {SORTED_SHARDS} + {shard}, LPAD(HEX(seq), 20, '0') FROM seq_0_to_{rows // SORTED_SHARDS - 1}"
        output_of(*client_command(DATABASE_PORTS[0], f"part_{shard}", f"INSERT INTO big {source}"))


def measure_memory(run: Run, rows: int) -> Figures:
    # Each side of the join copies half of the rows, and no row is in the shard of its partner.
    half = rows // 2
    join = f"SELECT a.id, b.name FROM big a JOIN big b ON b.id = a.id + {half + 1} WHERE a.id < {half} AND b.id >= {half}"

    with run.scope():
        proxy = db_servers.start_diwan(run, SORTED)
        idle_mib = resident_mib(proxy.pid)
        for _ in range(IDLE_CLIENTS):
            run.resources.enter_context(closing(Client(proxy.port)))
        figures = {in_case("Idle", MEMORY): idle_mib, Figure("An idle client", "KiB"): (resident_mib(proxy.pid) - idle_mib) * 1024 / IDLE_CLIENTS}

    for name, sql in {"Sorting": "SELECT id, name FROM big ORDER BY name, id", "Joining": join}.items():
        with run.scope():
            proxy = db_servers.start_diwan(run, SORTED)
            reader = subprocess.Popen(client_command(proxy.port, "bank", sql), stdout=subprocess.DEVNULL)
            peak_mib = resident_mib(proxy.pid)
            while reader.poll() is None:
                peak_mib = max(peak_mib, resident_mib(proxy.pid))
                time.sleep(0.05)

        if reader.returncode != 0:
            raise RuntimeError(f"the query has failed: {sql}")
        figures[in_case(f"{name} 10 million rows of 8 databases", MEMORY)] = peak_mib
    return figures


def compare_transfers(run: Run, sharded: Proxy) -> None:
    decisions = run.resources.enter_context(open(run.work / "decisions", "wb")).fileno()
    transfers = {
        DIWAN: partial(transfer_through, Client(sharded.port)),
        "XA without a proxy": partial(transfer_with_xa, [Client(port, "part") for port in DATABASE_PORTS[:2]], decisions),
        "One database without a proxy": partial(transfer_through, Client(DATABASE_PORTS[0])),
    }
    run.compare("Transfers", {product: partial(measure_transfers, run, transfer) for product, transfer in transfers.items()})

    reader = db_servers.start_diwan(run, SHARDED)
    run.compare("Consistent snapshot of four shards", {DIWAN: partial(measure_snapshots, run, Client(sharded.port), reader)})


def measure(run: Run) -> None:
    db_servers.start_databases(run)
    create_tables(DATABASE_PORTS[0])
    sharded = db_servers.start_diwan(run, SHARDED)
    create_tables(sharded.port)

    for case, layout, prepared_mode in (("One database", SINGLE, "disable"), ("Prepared, in 4 databases", SHARDED, "auto")):
        with run.scope():
            proxies = {
                DIWAN: sharded if layout is SHARDED else db_servers.start_diwan(run, layout),
                "HAProxy": db_servers.start_haproxy(run),
                SHARDINGSPHERE: db_servers.start_shardingsphere(run, layout),
            }
            products = {product: partial(measure_selects, run, proxy, case, prepared_mode) for product, proxy in proxies.items()}
            run.compare("Point select", products, jvms=[SHARDINGSPHERE])

    compare_transfers(run, sharded)

    rows = run.size(10_000_000, quick=8_000)
    create_large_table(run, rows)
    run.compare("Size", {DIWAN: partial(measure_memory, run, rows)})


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan"], ["mariadb", "sysbench", "haproxy", "java"], partial(build_with_maven, BENCH / "shardingsphere"),
    Headline("Sharded query", f"Prepared, in 4 databases, 32 connections: {CPU.name}", [SHARDINGSPHERE]),
)
