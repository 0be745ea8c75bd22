"""The saga engine."""

from functools import partial

from runner.benchmark import CPU, RATE, Benchmark, Run
from runner.processes import options, output_of, parse_records, select
from runner.results import DIWAN, Figures

METHOD = """Sagas of three steps run in one process, with a log on disk and 1,024 sagas in flight. Their participants are in the same
process and respond immediately."""


def measure_sagas(run: Run) -> Figures:
    with run.scope():
        output = output_of(run.program("sagas"), *options(data=run.directory(), seconds=run.seconds, rounds=2))
    return select(parse_records(output)[-1], "Durable", cpu_us=CPU, sagas_per_s=RATE)


def measure(run: Run) -> None:
    run.compare("Sagas", {DIWAN: partial(measure_sagas, run)})


BENCHMARK = Benchmark(METHOD, measure, ["sagas"])
