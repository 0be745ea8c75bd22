"""The metrics store. bench/README.md describes the series."""

import json
import math
import statistics
import subprocess
import time
import urllib.parse
import urllib.request
from functools import partial
from pathlib import Path

from runner.benchmark import CPU, Benchmark, Headline, Run
from runner.processes import cpu_s, in_case, options, resident_mib
from runner.results import DIWAN, Figure, Figures
from testkit import TIMEOUT_S, Server, eventually, free_port

METHOD = """Compared with VictoriaMetrics 1.79 and Prometheus 2.42. Each server receives 65 minutes of samples of 100,000 series through
remote write. Only Diwan syncs each request to disk before it responds. The query covers one hour and 20,000 series, and uses one
core in Diwan and all cores in VictoriaMetrics. [bench/README.md](../../bench/README.md#metrics) describes the series."""

INTERVAL_S = 15
METRIC = "http_server_requests_seconds_count"
QUERY = f"sum by (job) (rate({METRIC}[5m]))"
# The deadline for merges and other work that depends on the number of samples.
WORK_TIMEOUT_S = 2 * TIMEOUT_S
# The values of the query, by job and time.
Result = dict[tuple[str, float], float]


def bytes_in(directory: Path) -> int:
    return sum(file.stat().st_size for file in directory.rglob("*") if file.is_file())


class Store:
    """A process that has Prometheus' API on `port`."""

    # Maximum relative difference between its query result and that of the first server.
    tolerance = 0.001

    def __init__(self, run: Run) -> None:
        self.run = run
        self.port = free_port()
        self.data = run.directory() / "data"
        self.process = Server(type(self).__name__, self.command(), [self.port], cwd=self.data.parent)

    def command(self) -> list[str]:
        raise NotImplementedError

    def stored_bytes(self) -> int:
        """Makes the server write its samples in their final format, and returns their size with the index."""
        raise NotImplementedError

    def flush(self) -> None:
        """Makes all acknowledged samples visible to queries."""

    def is_ready(self) -> bool:
        try:
            return bool(self.post("/api/v1/query", query="1"))
        except OSError:
            return False

    def post(self, path: str, **form: object) -> bytes:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}{path}", urllib.parse.urlencode(form).encode(), 300) as response:
            return bytes(response.read())

    def rss_bytes(self) -> float:
        return resident_mib(self.process.pid) * (1 << 20)

    def cpu_s(self) -> float:
        return cpu_s(self.process.pid)

    def is_idle(self) -> bool:
        before = self.cpu_s()
        time.sleep(1)
        return self.cpu_s() - before < 0.05


class Diwan(Store):
    def command(self) -> list[str]:
        return self.run.new_node(["metrics"], f'metrics.listen = "127.0.0.1:{self.port}"', data=self.data).command

    def stored_bytes(self) -> int:
        self.process.stop(WORK_TIMEOUT_S)
        return bytes_in(self.data / "metrics")


class Prometheus(Store):
    def command(self) -> list[str]:
        flags = ["--web.enable-remote-write-receiver", "--web.enable-admin-api", f"--web.listen-address=127.0.0.1:{self.port}"]
        return ["prometheus", "--config.file=/dev/null", f"--storage.tsdb.path={self.data}", *flags]

    def stored_bytes(self) -> int:
        self.post("/api/v1/admin/tsdb/snapshot")
        return bytes_in(self.data / "snapshots")


class VictoriaMetrics(Store):
    # Its `rate` does not extrapolate, and it also uses the sample before the range.
    tolerance = 0.03

    def command(self) -> list[str]:
        return ["victoria-metrics", f"-storageDataPath={self.data}", f"-httpListenAddr=127.0.0.1:{self.port}", "-search.disableCache"]

    def flush(self) -> None:
        self.post("/internal/force_flush")

    def stored_bytes(self) -> int:
        self.post("/internal/force_merge")
        eventually("the merge", lambda: "has been successfully finished" in self.process.log(), timeout_s=WORK_TIMEOUT_S)
        self.process.stop(WORK_TIMEOUT_S)
        return bytes_in(self.data / "data") + bytes_in(self.data / "indexdb")


STORES: dict[str, type[Store]] = {DIWAN: Diwan, "VictoriaMetrics": VictoriaMetrics, "Prometheus": Prometheus}


def ingest(server: Store, series: int, scrapes: int, end_s: int) -> Figures:
    eventually("the start", lambda: server.is_ready() and server.is_idle(), timeout_s=WORK_TIMEOUT_S)
    before_s = server.cpu_s()
    empty_bytes = server.rss_bytes()

    arguments = options(address=f"127.0.0.1:{server.port}", series=series, scrapes=scrapes, end_ms=end_s * 1000)
    load = subprocess.Popen([server.run.program("sampleload"), *arguments])
    sizes = []
    while load.poll() is None:
        time.sleep(0.05)
        sizes.append(server.rss_bytes())
    if load.returncode != 0:
        raise RuntimeError("the load generator has failed")

    server.flush()
    eventually("the end of background work", server.is_idle, timeout_s=WORK_TIMEOUT_S)
    return {
        in_case("Ingested sample", CPU): (server.cpu_s() - before_s) * 1e6 / (series * scrapes),
        Figure("Memory per active series", "B"): (statistics.median(sizes[len(sizes) * 3 // 4 :]) - empty_bytes) / series,
    }


def query(server: Store, minutes: int, end_s: int) -> tuple[Figures, Result]:
    times_s = []
    for _ in range(server.run.size(7, quick=1)):
        started = time.monotonic()
        body = server.post("/api/v1/query_range", query=QUERY, start=end_s - minutes * 60, end=end_s, step=INTERVAL_S)
        times_s.append(time.monotonic() - started)

    result = {(one["metric"]["job"], at): float(value) for one in json.loads(body)["data"]["result"] for at, value in one["values"]}
    return {Figure("`sum by (job) (rate(x[5m]))`", "ms"): statistics.median(times_s) * 1000}, result


def measure_store(run: Run, product: str, end_s: int, results: dict[str, Result]) -> Figures:
    series = run.size(100_000, quick=1_000)
    minutes = run.size(60, quick=5)
    # The first point of the query also needs five minutes of samples.
    scrapes = (minutes + 5) * 60 // INTERVAL_S

    with run.scope():
        server = STORES[product](run)
        run.resources.enter_context(server.process)
        figures = ingest(server, series, scrapes, end_s)

        count = server.post("/api/v1/query", query=f"sum(count_over_time({METRIC}[{minutes + 6}m]))", time=end_s)
        stored = int(json.loads(count)["data"]["result"][0]["value"][1])
        sent = series // 5 * scrapes
        if stored != sent:
            raise RuntimeError(f"{product} has {stored} of the {sent} samples of {METRIC}")

        query_figures, results[product] = query(server, minutes, end_s)
        check_agreement(results)
        return figures | query_figures | {Figure("Disk space per sample", "B"): server.stored_bytes() / (series * scrapes)}


def check_agreement(results: dict[str, Result]) -> None:
    first, expected = next(iter(results.items()))
    for name, result in results.items():
        if not result or result.keys() != expected.keys():
            raise RuntimeError(f"{name} returns {len(result)} points, which are not the {len(expected)} points of {first}")
        tolerance = max(STORES[first].tolerance, STORES[name].tolerance)
        for point, value in result.items():
            if not math.isclose(value, expected[point], rel_tol=tolerance):
                raise RuntimeError(f"at {point}, {name} returns {value} and {first} returns {expected[point]}")


def measure(run: Run) -> None:
    # VictoriaMetrics hides the most recent 30 s from queries.
    end_s = (int(time.time()) // 60 - 1) * 60
    results: dict[str, Result] = {}
    run.compare("Store", {product: partial(measure_store, run, product, end_s, results) for product in STORES})


BENCHMARK = Benchmark(
    METHOD, measure, ["diwan", "sampleload"], ["prometheus", "victoria"],
    headline=Headline("Metric sample", f"Ingested sample: {CPU.name}", ["VictoriaMetrics"]),
)
