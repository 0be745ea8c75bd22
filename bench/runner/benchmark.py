"""The description of a benchmark, and the state of one run of it."""

import contextlib
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from testkit import TIMEOUT_S, Node, Server

from .results import Figure, Figures, Results, Table, WarmUp

# A JVM is warm when this many consecutive costs differ by at most this share.
STEADY_COUNT = 3
STEADY_SHARE = 0.1
# A JVM's cost can fall by a few percent every ten seconds for minutes. In shorter steps, that would look steady.
WARM_UP_STEP_S = 30
WARM_UP_TIMEOUT_S = 600
JAVA_START_TIMEOUT_S = 5 * TIMEOUT_S

RATE = Figure("rate", "/s")
CPU = Figure("CPU per operation", "µs")
MEMORY = Figure("memory", "MiB")
P50_US, P99_US = Figure("p50", "µs"), Figure("p99", "µs")
P50_MS, P99_MS = Figure("p50", "ms"), Figure("p99", "ms")


class Headline(NamedTuple):
    """The comparison that represents a system in the chart."""

    label: str
    row: str
    peers: Sequence[str]
    # The product that does no work, if the table has one.
    limit: str | None = None


@dataclass(frozen=True)
class Benchmark:
    # A paragraph for the page of results.
    method: str
    measure: Callable[["Run"], None]
    # The workspace's binaries that it runs.
    programs: Sequence[str]
    # The parts of interop/setup that it needs.
    parts: Sequence[str] = ()
    # Installs further peers. It runs before the network is cut off.
    install: Callable[[], object] = lambda: None
    headline: Headline | None = None
    # A benchmark that takes very long has fewer rounds than the others, and is published nevertheless.
    rounds_max: int | None = None

    def limit_rounds(self, rounds: int) -> int:
        return min(rounds, self.rounds_max or rounds)


def is_steady(costs: Sequence[float]) -> bool:
    last = costs[-STEADY_COUNT:]
    return len(last) == STEADY_COUNT and max(last) <= min(last) * (1 + STEADY_SHARE)


def measure_warm_up_step(measure: Callable[[], Figures]) -> float:
    """Repeats a measurement for the duration of a step, and returns the mean sum of its CPU figures."""
    costs: list[float] = []
    deadline = time.monotonic() + WARM_UP_STEP_S
    while time.monotonic() < deadline:
        costs.append(sum(value for figure, value in measure().items() if figure.name.endswith(CPU.name)))
    return round(statistics.mean(costs), 3)


@dataclass
class Run:
    """The servers that a benchmark starts through it run until the end of the benchmark, or of a `scope`."""

    programs: Path
    work: Path
    results: Results
    # Whether the run only checks that the benchmark works.
    is_quick: bool
    # The programs of the peers that have no package.
    peers: Mapping[str, Path]
    # The directories of other builds of Diwan, by name.
    builds: Mapping[str, Path] = field(default_factory=dict)
    resources: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)

    @property
    def seconds(self) -> int:
        return self.results.conditions.seconds

    def size(self, full: int, quick: int) -> int:
        return quick if self.is_quick else full

    def program(self, name: str) -> Path:
        return self.programs / name

    @contextlib.contextmanager
    def scope(self) -> Iterator[None]:
        outer = self.resources
        self.resources = contextlib.ExitStack()
        try:
            with self.resources:
                yield
        finally:
            self.resources = outer

    def directory(self) -> Path:
        return Path(self.resources.enter_context(tempfile.TemporaryDirectory(dir=self.work)))

    def new_node(self, roles: Sequence[str] | None, settings: str = "", **options: Any) -> Node:
        """Returns a node that logs only warnings, and has not been started."""
        return Node(self.program("diwan"), self.directory(), f'log.level = "warn"\n{settings}', roles=roles, **options)

    def start_node(self, roles: Sequence[str] | None, settings: str = "", **options: Any) -> Node:
        return self.resources.enter_context(self.new_node(roles, settings, **options).start(interval_s=0.002))

    def start(
        self, name: str, command: Sequence[object], ports: Sequence[int], variables: Mapping[str, object] | None = None, **options: Any
    ) -> Server:
        """Starts a server that may have child processes. Its standard output is discarded, because a file would slow it down."""
        environment = os.environ | {key: str(value) for key, value in (variables or {}).items()}
        server = Server(name, command, ports, env=environment, stdout=subprocess.DEVNULL, cwd=self.directory(), start_new_session=True, **options)
        return self.resources.enter_context(server.start(JAVA_START_TIMEOUT_S, interval_s=0.005))

    def warm_up(self, product: str, measure: Callable[[], Figures]) -> None:
        """Repeats a measurement until the sum of its CPU figures is steady."""
        if self.is_quick:
            return

        costs: list[float] = []
        deadline = time.monotonic() + WARM_UP_TIMEOUT_S
        while not is_steady(costs) and time.monotonic() < deadline:
            costs.append(measure_warm_up_step(measure))
            print(f"warming up {product}: {costs[-1]} µs")
        self.results.warm_ups.append(WarmUp(product, costs, is_steady(costs)))

    def compare(self, title: str, products: Mapping[str, Callable[[], Figures]], jvms: Sequence[str] = ()) -> None:
        """Warms up `jvms`, and measures all products in turns. Every second round has the opposite order."""
        for product in jvms:
            self.warm_up(product, products[product])

        table = Table(title, list(products))
        for number in range(self.results.conditions.rounds):
            for product in reversed(table.products) if number % 2 else table.products:
                print(f"{title}: round {number + 1}, {product}")
                table.add(product, products[product]())
        self.results.tables.append(table)
