"""The console in a browser. bench/console.mjs drives the browser."""

from functools import partial

from runner import BENCH
from runner.benchmark import Benchmark, Run
from runner.processes import output_of, parse_text
from runner.results import DIWAN, Figure, Figures

METHOD = """A node has 20,000 jobs, 20,000 topics and 20,000 configurations. Headless Chromium shares the cores with it, and draws without
a GPU. A *first visit* includes loading the console with an empty cache."""

PAGES = {"/": "overview", "/jobs": "jobs", "/topics": "topics", "/configs": "configurations"}


def measure_pages(run: Run) -> Figures:
    sizes = [run.size(20_000, quick=20), run.size(5, quick=1), run.size(30, quick=1)]
    report = output_of("node", BENCH / "console.mjs", *sizes, variables={"DIWAN": str(run.program("diwan")), "TMPDIR": str(run.work)})

    visits = {f"(?m)^{route}: drawn after # ms": Figure(name, "ms") for route, name in PAGES.items()}
    frames = {"p50 # ms": Figure("frame time, p50", "ms"), "p95 # ms": Figure("frame time, p95", "ms")}
    loads = {"#% of a core when idle": Figure("idle", "% of a core"), "#% with an open": Figure("with an open overview", "% of a core")}

    figures = parse_text(report, "First visit", visits | {"first page: # kB": Figure("compressed size of the overview", "kB")})
    return figures | parse_text(report, "Scrolling 10,000 spans", frames) | parse_text(report, "Node", loads)


def measure(run: Run) -> None:
    run.compare("Console", {DIWAN: partial(measure_pages, run)})


BENCHMARK = Benchmark(METHOD, measure, ["diwan"], ["console", "chromium"])
