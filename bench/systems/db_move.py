"""A move of one database into four shards."""

import contextlib
import json
import random
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from runner.benchmark import RATE, Benchmark, Run
from runner.processes import LOAD_TIMEOUT_S, memory_mib, output_of
from runner.results import DIWAN, Figure, Figures
from testkit import eventually

from . import db_servers
from .db_servers import DATABASE_PORTS, SINGLE, Layout, client_command
from .mysql_client import PASSWORD, USER, Client

METHOD = """`diwan db move` copies a table with five columns and a secondary index into four databases of the same MariaDB server, without a
rate limit. The dump is loaded into a fifth. The server writes a binary log and syncs at every commit. Four clients update the table through
the proxy during both copies and the switch, and the write pause is their slowest statement. The targets are at least half of the dump's
rate, at most 256 MiB, and a pause of at most 2 s."""

DUMP = "mariadb-dump into mariadb"
PORT = DATABASE_PORTS[0]
SERVER_SETTINGS = ["--log-bin=binlog", "--binlog-format=ROW", "--sync-binlog=1", "--innodb-buffer-pool-size=2G", "--innodb-log-file-size=1G"]
SHARDS = [f"part_{shard}" for shard in range(4)]
SHARDED = Layout([f"{PORT}/{shard}" for shard in SHARDS], ["payment"])
UNLIMITED_RATE = 1_000_000_000
WRITERS = 4
WRITE_INTERVAL_S = 0.02
ROWS_PER_INSERT = 100_000

COPY_RATE = Figure("Copied rows", RATE.unit)
VERIFY_RATE = Figure("Verified rows", RATE.unit)
PEAK_MEMORY = Figure("Peak memory of the proxy", "MiB")
WRITE_PAUSE = Figure("Longest write pause during the switch", "ms")


def query(database: str, sql: str) -> str:
    return output_of(*client_command(PORT, database, sql))


def create_table(rows: int) -> None:
    columns = "id BIGINT PRIMARY KEY, payer INT NOT NULL, amount DECIMAL(12, 2) NOT NULL, paid DATETIME NOT NULL, purpose VARCHAR(64), INDEX (payer)"
    values = "seq, seq * 7919 % 100000, seq % 10000 / 100, '2026-01-01' + INTERVAL seq SECOND, MD5(seq)"

    with contextlib.closing(Client(PORT)) as client:
        client.execute("SET sql_log_bin = OFF", f"CREATE TABLE payment ({columns})")
        for first in range(0, rows, ROWS_PER_INSERT):
            client.execute(f"INSERT INTO payment SELECT {values} FROM seq_{first}_to_{min(first + ROWS_PER_INSERT, rows) - 1}")


@contextlib.contextmanager
def writing(port: int, rows: int) -> Iterator[list[float]]:
    """Updates random rows during the block. The list receives the duration of each statement in seconds."""
    durations_s: list[float] = []
    stopped = threading.Event()

    def write() -> None:
        with contextlib.closing(Client(port)) as client:
            while not stopped.wait(WRITE_INTERVAL_S):
                started = time.perf_counter()
                client.execute(f"UPDATE payment SET amount = amount + 1 WHERE id = {random.randrange(rows)}")
                durations_s.append(time.perf_counter() - started)

    with ThreadPoolExecutor(WRITERS) as executor:
        writers = [executor.submit(write) for _ in range(WRITERS)]
        try:
            yield durations_s
        finally:
            stopped.set()
    for writer in writers:
        writer.result()


def measure_dump(run: Run, rows: int) -> Figures:
    login = ["--no-defaults", "-h127.0.0.1", f"-P{PORT}", f"-u{USER}", f"-p{PASSWORD}"]
    with run.scope(), writing(db_servers.start_diwan(run, SINGLE, "--pool").port, rows):
        started = time.monotonic()
        with subprocess.Popen(["mariadb-dump", *login, "--single-transaction", "bank", "payment"], stdout=subprocess.PIPE) as dump:
            subprocess.run(["mariadb", *login, "part"], stdin=dump.stdout, check=True)
        duration_s = time.monotonic() - started

    if (loaded := int(query("part", "SELECT COUNT(*) FROM payment"))) != rows:
        raise RuntimeError(f"the dump has {loaded} of {rows} rows")
    query("part", "DROP TABLE payment")
    return {COPY_RATE: rows / duration_s}


def count_rows_and_amounts(databases: list[str]) -> list[int]:
    totals = [query(database, "SELECT COUNT(*), ROUND(SUM(amount) * 100) FROM payment").split() for database in databases]
    return [sum(map(int, column)) for column in zip(*totals, strict=True)]


def measure_move(run: Run, rows: int) -> Figures:
    _, cents = count_rows_and_amounts(["bank"])
    proxy = db_servers.start_diwan(run, SINGLE, "--pool")
    configuration = db_servers.write_diwan_configuration(run, SHARDED)

    def move(verb: str, *options: object) -> str:
        return output_of(run.program("diwan"), "db", "move", verb, configuration, "--admin", proxy.admin, "--json", *options)

    with writing(proxy.port, rows) as earlier_writes:
        started = time.monotonic()
        move("start", "--rows-per-second", UNLIMITED_RATE)
        eventually("the copy ends", lambda: json.loads(move("status"))["phase"] == "following", timeout_s=LOAD_TIMEOUT_S, interval_s=0.5)
        copied = time.monotonic()
        move("verify")
        verified = time.monotonic()

    with writing(proxy.port, rows) as durations_s:
        time.sleep(1)
        move("switch")
        time.sleep(1)

    expected = [rows, cents + 100 * (len(earlier_writes) + len(durations_s))]
    if (stored := count_rows_and_amounts(SHARDS)) != expected:
        raise RuntimeError(f"the shards have the rows and cents {stored} instead of {expected}")
    return {
        COPY_RATE: rows / (copied - started),
        VERIFY_RATE: rows / (verified - copied),
        PEAK_MEMORY: memory_mib(proxy.pid, "VmHWM"),
        WRITE_PAUSE: max(durations_s) * 1000,
    }


def measure(run: Run) -> None:
    rows = run.size(10_000_000, quick=20_000)
    db_servers.start_databases(run, [PORT], SERVER_SETTINGS)
    create_table(rows)
    # The move renames the table, so it is last, and there is only one round.
    run.compare(f"Moving {rows:,} rows", {DUMP: partial(measure_dump, run, rows), DIWAN: partial(measure_move, run, rows)})


BENCHMARK = Benchmark(METHOD, measure, ["diwan"], ["mariadb"], rounds_max=1)
