"""AT transactions on a real database, with and without competition for one row."""

from collections.abc import Mapping, Sequence
from functools import partial

from runner import INTEROP
from runner.benchmark import CPU, RATE, Run
from runner.processes import options, output_of, parse_records, select
from runner.results import Figure, Figures

from .db_servers import DATABASE_PORTS, start_databases
from .mysql_client import PASSWORD, USER

CLIENTS = 32
CASES = {1: "One row", 10_000: "10,000 rows"}
# By the number of branches. With two, the row stays locked while the second one runs.
WORKLOADS = {1: "an update", 2: "an update, then an insert"}
LOCK_FAILURES = Figure("lock failures", "%")


def measure_client(run: Run, branches: int, port: int, pid: int) -> Figures:
    arguments = [
        *options(tc=f"127.0.0.1:{port}", server_pid=pid, clients=CLIENTS, branches=branches),
        *options(warmup=run.size(40, quick=3), seconds=run.seconds),
        *options(jdbc=f"jdbc:mariadb://127.0.0.1:{DATABASE_PORTS[0]}/bank", user=USER, password=PASSWORD),
        *(argument for rows in CASES for argument in options(rows=rows)),
    ]

    figures: Figures = {}
    for record in parse_records(output_of(INTEROP / "seata/run.sh", "at-bench", *arguments)):
        case = CASES[int(record["rows"])]
        figures |= select(record, case, tx_per_s=RATE, lock_failures_percent=LOCK_FAILURES, server_cpu_us_per_tx=CPU)
    return figures


def compare_at(run: Run, servers: Mapping[str, tuple[int, int]], jvms: Sequence[str]) -> None:
    """Compares coordinators, each of which is given by its port and its process ID."""
    with run.scope():
        start_databases(run, DATABASE_PORTS[:1])
        for branches, work in WORKLOADS.items():
            products = {product: partial(measure_client, run, branches, *server) for product, server in servers.items()}
            run.compare(f"AT mode on MariaDB, {CLIENTS} clients: {work}", products, jvms if branches == 1 else ())
