"""The saga engine."""

import statistics
from functools import partial

from runner import INTEROP
from runner.benchmark import CPU, RATE, Benchmark, Run, is_steady
from runner.processes import Record, in_case, options, output_of, parse_records, select
from runner.results import DIWAN, Figure, Figures, WarmUp

METHOD = """Compared with the engine of Seata 2.6.0. A saga has three steps, whose participants are in the same process and respond
immediately. Without a store, each engine runs on one thread, and Seata's JVM is first warmed up for 30 s. Diwan has 1,024 sagas in
flight, and its durable sagas have a log on disk. A waiting saga has three parameters and a business key, and has made two
calls. Its figures are the process's peak memory, and the median time from `Host::signal` to the next call. The peak memory of
remembered sagas is measured while the engine also evicts them."""

SEATA = "Seata"
WITHOUT_STORE = in_case("Without a store", RATE)


def read_rates(*command: object) -> list[float]:
    return [record["sagas_per_s"] for record in parse_records(output_of(*command))]


def measure_diwan(run: Run) -> Figures:
    figures = {WITHOUT_STORE: statistics.median(read_rates(run.program("examples/throughput"), run.seconds))}

    with run.scope():
        output = output_of(run.program("sagas"), *options(data=run.directory(), seconds=run.seconds, rounds=2))
    return figures | select(parse_records(output)[-1], "Durable", cpu_us=CPU, sagas_per_s=RATE)


def measure_memory(run: Run) -> Figures:
    def read_record(**counts: int) -> Record:
        with run.scope():
            return parse_records(output_of(run.program("sagas"), *options(data=run.directory(), **counts)))[-1]

    waiting = read_record(waiting=run.size(1_000_000, quick=2_000))
    remembered = read_record(remembered=run.size(10_000_000, quick=20_000))
    return select(waiting, "A million wait", peak_mib=Figure("memory", "MiB"), signal_ms=Figure("latency of a signal", "ms")) | select(
        remembered, "Ten million are remembered", bytes_per_saga=Figure("memory of each", "B")
    )


def measure_seata(run: Run) -> Figures:
    rates = read_rates(INTEROP / "seata/run.sh", "saga-bench", *options(warmup=run.size(30, quick=1), seconds=run.seconds))

    # Each round starts a new JVM, so its three measurements show whether the warm-up was long enough.
    costs_us = [round(1e6 / rate, 3) for rate in rates]
    run.results.warm_ups.append(WarmUp(SEATA, costs_us, is_steady(costs_us)))
    return {WITHOUT_STORE: statistics.median(rates)}


def measure(run: Run) -> None:
    run.compare("Sagas", {DIWAN: partial(measure_diwan, run), SEATA: partial(measure_seata, run)})
    run.compare("Waiting and finished sagas", {DIWAN: partial(measure_memory, run)})


BENCHMARK = Benchmark(METHOD, measure, ["sagas", "examples/throughput"], ["seata"])
