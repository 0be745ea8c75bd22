"""The service registry and its lanes."""

from functools import partial
from typing import NamedTuple

from runner import BENCH, INTEROP
from runner.benchmark import CPU, MEMORY, P50_MS, P50_US, P99_MS, RATE, Benchmark, Run
from runner.peers import build_with_maven
from runner.processes import Record, add_interface, cpu_s, in_case, options, output_of, parse_records, select
from runner.results import DIWAN, Figure, Figures
from testkit import cluster, eventually, free_ports, http_request

METHOD = """Compared with SOFARegistry 6.3.0, with the Java client 6.5.6. SOFARegistry has its default timers, which delay pushes in
order to merge them. The other tables use Rust clients, which share the cores with the nodes."""

SOFAREGISTRY = "SOFARegistry"
# SOFARegistry has the default ports.
SOFAREGISTRY_PORT = 9603


class Endpoint(NamedTuple):
    """The ports of a node's registry."""

    bolt: int
    http: int
    meta: int

    def settings(self) -> str:
        return f'[registry]\nlisten = "127.0.0.1:{self.bolt}"\nsession_http = "127.0.0.1:{self.http}"\nmeta_http = "127.0.0.1:{self.meta}"'


def count_servers(port: int) -> int:
    status, servers = http_request(f"127.0.0.1:{port}", "GET", "/api/servers/query")
    return str(servers).count(":") if status == 200 else 0


def measure_java_client(run: Run, port: int, pid: int) -> Figures:
    def load(**more: object) -> Record:
        command = [INTEROP / "registry/registry", "push-bench", *options(endpoint=f"127.0.0.1:{port}", **more)]
        return parse_records(output_of(*command, variables={"CLIENT_VERSION": "6.5.6"}))[-1]

    figures = select(load(subscribers=1, changes=run.size(20, quick=2)), "From a change to the subscriber's callback", p50_us=P50_US)

    case = "1,000 registrations and their first pushes"
    pairs = run.size(500, quick=20)
    before_s = cpu_s(pid)
    record = load(subscribers=pairs, clients=1, layout="many", changes=0, warmup=0)
    figures[in_case(case, CPU)] = (cpu_s(pid) - before_s) * 1e6 / (2 * pairs)
    return figures | select(record, case, registration_ms=Figure("time", "ms"))


def measure_crowds(run: Run) -> Figures:
    def load(scenario: str, **more: object) -> Record:
        with run.scope():
            node = run.start_node(["config", "registry"], admin="127.0.0.1:8790")
            return parse_records(output_of(run.program("registryload"), "--pid", node.pid, scenario, *options(**more)))[-1]

    subscribers = run.size(10_000, quick=50)
    changes = run.size(10, quick=2)
    scale = run.size(1_000, quick=1)
    push = load("change", subscribers=subscribers, changes=changes)
    # Clients may use 9/16 of the open file limit, so a limit of 20,000 is enough for these.
    held = load("hold", connections=10 * scale, publishers=1_000 * scale, subscribers=1_500 * scale, services=100 * scale)
    return (
        select(load("change", changes=10 * changes, pause_ms=100), "A change to one subscriber", ms_p99=P99_MS)
        | select(push, "A change to 10,000 subscribers", ms_p50=P50_MS, cpu_us_per_push=CPU)
        | select(load("lane", subscribers=subscribers, changes=changes), "A lane's change to 10,000 subscribers", ms_p50=P50_MS)
        | select(load("rate", registrations=500 * scale), "Registrations on 8 connections", per_second=RATE, cpu_us_per_registration=CPU)
        | select(held, "10,000 connections, 1,000,000 publishers and 1,500,000 subscribers", rss_mb=MEMORY)
    )


def measure_failover(run: Run) -> Figures:
    endpoints = [Endpoint(*free_ports(3)) for _ in range(3)]
    with run.scope():
        nodes = [run.new_node(["registry"], endpoint.settings()) for endpoint in endpoints]
        with cluster(nodes):
            eventually("each node lists three", lambda: all(count_servers(endpoint.http) == 3 for endpoint in endpoints), ignore=(OSError,))
            addresses = ",".join(f"127.0.0.1:{endpoint.http}" for endpoint in endpoints)
            output = output_of(run.program("registrykill"), *options(endpoints=addresses, victim=f"127.0.0.1:{endpoints[0].bolt}", pid=nodes[0].pid))
    return select(parse_records(output)[0], "One of three nodes is killed", served_ms_max=Figure("time until its clients receive changes", "ms"))


def measure(run: Run) -> None:
    add_interface()
    with run.scope():
        endpoint = Endpoint(*free_ports(3))
        node = run.start_node(["registry"], endpoint.settings())
        original = run.start(SOFAREGISTRY, [BENCH / "registry-server/run.sh"], [], ready=lambda: count_servers(SOFAREGISTRY_PORT))
        products = {
            DIWAN: partial(measure_java_client, run, endpoint.http, node.pid),
            SOFAREGISTRY: partial(measure_java_client, run, SOFAREGISTRY_PORT, original.pid),
        }
        run.compare("Java client", products, jvms=[SOFAREGISTRY])

    run.compare("Rust clients", {DIWAN: partial(measure_crowds, run)})
    run.compare("Failover", {DIWAN: partial(measure_failover, run)})


BENCHMARK = Benchmark(METHOD, measure, ["diwan", "registryload", "registrykill"], ["registry"], partial(build_with_maven, BENCH / "registry-server"))
