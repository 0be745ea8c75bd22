"""Logs in etcd and PostgreSQL."""

from functools import partial
from pathlib import Path

from runner.benchmark import Benchmark, Run
from runner.processes import options, output_of, parse_text
from runner.results import Figure, Figures
from testkit import free_port, free_ports

METHOD = """A log of commands of 100 B in etcd 3.4 and in PostgreSQL 15, next to the smallest durable transaction of the same store.
The store shares the cores with the log."""

POSTGRES = Path("/usr/lib/postgresql/15/bin")
# PostgreSQL does not run as root.
AS_OTHER_USER = ["unshare", "--user", "--map-user=1000"]
PATTERNS = {
    "medians: store transaction # us": Figure("the store's own transaction, p50", "µs"),
    "medians: .* one in flight # us": Figure("one in flight, p50", "µs"),
    "medians: .* in flight #/s": Figure("1,024 in flight, commands", "/s"),
}


def start_etcd(run: Run) -> str:
    port, peer_port = free_ports(2)
    url = f"http://127.0.0.1:{port}"
    arguments = options(data_dir=run.directory(), listen_client_urls=url, advertise_client_urls=url, listen_peer_urls=f"http://127.0.0.1:{peer_port}")
    run.start("etcd", ["etcd", *arguments], [port])
    return f"etcd://127.0.0.1:{port}/bench"


def start_postgres(run: Run) -> str:
    port = free_port()
    data = run.directory()
    output_of(*AS_OTHER_USER, POSTGRES / "initdb", "-D", data, "-A", "trust", "-U", "postgres", "-N")

    def accepts_queries() -> bool:
        return "ready" in (data / "postmaster.pid").read_text()

    run.start("PostgreSQL", [*AS_OTHER_USER, POSTGRES / "postgres", "-D", data, "-p", port, "-k", ""], [port], ready=accepts_queries)
    return f"postgres://postgres@127.0.0.1:{port}/postgres?sslmode=disable"


def measure_commands(run: Run, url: str) -> Figures:
    return parse_text(output_of(run.program("enginelog"), *options(url=url, rounds=1, seconds=run.seconds)), "Commands", PATTERNS)


def measure(run: Run) -> None:
    run.compare("Store", {"etcd": partial(measure_commands, run, start_etcd(run)), "PostgreSQL": partial(measure_commands, run, start_postgres(run))})


BENCHMARK = Benchmark(METHOD, measure, ["enginelog"], ["etcd", "postgres"])
