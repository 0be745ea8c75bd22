"""One benchmark for each system. Each name is also that of a block in docs/reference/benchmarks.md."""

from importlib import import_module

from runner.benchmark import Benchmark

from . import builds, db_move, mesh, training

NAMES = """rpc bindings raft log config registry mq mq-batches mq-tier isolation job tx saga guard trace metrics
mesh db logins console node standby soak"""

BENCHMARKS: dict[str, Benchmark] = {name: import_module(f"systems.{name.replace('-', '_')}").BENCHMARK for name in NAMES.split()}

# These comparisons run only if they are named, and are never published.
EXCERPTS = {
    "mesh-gateway": mesh.GATEWAYS,
    "mesh-baseline": mesh.AGAINST_BASELINE,
    "db-move": db_move.BENCHMARK,
    "builds": builds.BENCHMARK,
    "training": training.BENCHMARK,
}
