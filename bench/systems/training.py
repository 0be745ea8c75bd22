"""The loads that an instrumented binary runs for profile-guided optimisation.

Their sizes and their concurrency differ from those of the benchmarks, so that the results do not just reflect the training.
A process writes its profile when it exits, so each server is stopped instead of killed.
"""

import os
import time
from collections.abc import Sequence

from runner import BENCH
from runner.benchmark import Benchmark, Run
from runner.processes import options, output_of
from testkit import cluster, free_port

from .isolation import HOSTS, find_leader
from .mesh import EDGE_FILTERS, PROTOCOLS, start_upstream, write_config

SECONDS = 2


def send_load(run: Run, program: str, *arguments: object) -> None:
    """A generator shares code with the node, so its own profile is discarded."""
    output_of(run.program(program), *arguments, variables={"LLVM_PROFILE_FILE": os.devnull})


def load_logs(run: Run, pid: int, transaction_host: str, queue_host: str) -> None:
    send_load(run, "txload", *options(tc=f"{transaction_host}:8091", in_flight="3,40,500", connections=3, warmup=0, seconds=SECONDS))

    common = options(broker=f"{queue_host}:10911", pid=pid, seconds=SECONDS, connections=3, queues=5)
    for shape in (options(bytes=400, batch=1, in_flight=20), options(bytes=700, batch=20), ["--consume", *options(batch=2, rate=3_000)]):
        send_load(run, "mqload", *common, *shape)


def train_node(run: Run) -> None:
    node = run.start_node(None)
    load_logs(run, node.pid, "127.0.0.1", "127.0.0.1")

    for mode in (options(changes=3), options(query_seconds=SECONDS), options(register_seconds=SECONDS)):
        send_load(run, "configload", *options(clients=300, bytes=300), *mode)
    send_load(run, "registryload", "change", *options(subscribers=300, changes=50, pause_ms=10))
    send_load(run, "registryload", "rate", *options(registrations=run.size(50_000, quick=1_000)))
    send_load(run, "traceload", *options(pid=node.pid, spans=run.size(500_000, quick=10_000), batch=500, questions=20))
    send_load(run, "sampleload", *options(series=10_000, scrapes=run.size(200, quick=5), batch=500, end_ms=int(time.time() * 1000)))
    send_load(run, "jobload", *options(admin=node.admin, pid=node.pid, jobs=run.size(700, quick=50), every_ms=300, seconds=SECONDS))
    node.stop()


def train_cluster(run: Run) -> None:
    """Without this, the compiler would treat the code of followers as rarely used."""
    # An election would fail a generator, and with it the build.
    settings = "raft.election_timeout_ms = 5000"
    nodes = [run.new_node(["tx", "mq"], f'host = "{host}"\n{settings}', address=f"{host}:8701") for host in HOSTS]

    with cluster(nodes):
        load_logs(run, nodes[0].pid, find_leader(nodes[0], "tx"), find_leader(nodes[0], "mq"))
        for node in nodes:
            node.stop()


def train_proxy(run: Run, wire: str, filters: Sequence[object] = ()) -> None:
    upstream_port = start_upstream(run, wire, body_bytes=300)
    port = free_port()
    config = write_config(run, "mosn.json", wire, port, upstream_port, filters)
    proxy = run.start("proxy", [run.program("diwan"), "mesh", "--config", config], [port])

    address = f"127.0.0.1:{port}"
    if wire == "http1":
        send_load(run, "meshpeer", "http", address, 7, SECONDS, proxy.pid)
    elif wire == "grpc":
        send_load(run, "meshpeer", "grpc", address, 3, 5, SECONDS, proxy.pid)
    else:
        template = BENCH / f"frames/{wire}-echo1k.bin"
        send_load(run, "rpcload", wire, *options(addr=address, template=template, connections=7, in_flight=3, warmup=0, seconds=SECONDS))
    proxy.stop()


def train(run: Run) -> None:
    for train_roles in (train_node, train_cluster):
        with run.scope():
            train_roles(run)

    for wire in PROTOCOLS:
        train_proxy(run, wire)
    train_proxy(run, "http1", EDGE_FILTERS)

    # The demo adds sagas, transactions with branches, and RPC.
    for mode in ([], ["--tcc"]):
        output_of(run.program("diwan"), "demo", "--data", run.directory(), *mode)


PROGRAMS = "diwan configload jobload meshpeer mqload registryload rpcload sampleload traceload txload"
BENCHMARK = Benchmark("The training loads have run.", train, PROGRAMS.split())
