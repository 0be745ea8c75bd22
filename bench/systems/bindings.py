"""Dubbo's protocols."""

import re
import time
from functools import partial

from runner import INTEROP
from runner.benchmark import CPU, Benchmark, Headline, Run
from runner.processes import LOAD_CORE, SERVER_CORE, add_interface, cpu_s, in_case, output_of, select
from runner.results import DIWAN, Figures
from testkit import free_ports

from .rpc import replay

METHOD = """Compared with Dubbo 3.3.6 and a bare tonic server. The request is an echo of 1 KiB, on 8 connections with 20 requests
in flight each. The server and the generator have one core each. Triple carries wrapped Hessian, which the tonic server returns
without decoding."""

# Dubbo rejects requests when its 200 threads are busy.
CONNECTIONS, IN_FLIGHT = 8, 20
# Triple's request wrapper: the serialization, a Hessian string of 1,027 bytes, and its Java type.
WRAPPER = b"\x0a\x08hessian4" + b"\x12\x83\x08S\x04\x00" + b"0123456789abcdef" * 64 + b"\x1a\x10java.lang.String"


def measure_triple(run: Run, pid: int, port: int) -> Figures:
    body = run.work / "request"
    body.write_bytes(b"\0" + len(WRAPPER).to_bytes(4, "big") + WRAPPER)
    headers = ["-H", "content-type: application/grpc+proto", "-H", "te: trailers", "-H", "tri-service-version: 1.0"]
    url = f"http://127.0.0.1:{port}/com.diwan.bench.Echo/echo"

    before_s = cpu_s(pid)
    # A cold JVM may need several seconds for its first response.
    limit = ["-n", 200] if run.is_quick else ["-D", run.seconds]
    output = output_of(*LOAD_CORE, "h2load", *limit, "-c", CONNECTIONS, "-m", IN_FLIGHT, "-d", body, *headers, url)
    used_s = cpu_s(pid) - before_s

    # A gRPC error also has the HTTP status 200, but it has no body.
    found = re.search(r"(\d+) succeeded, 0 failed.*\((\d+)\) data", output, re.DOTALL)
    if not found or int(found[2]) < int(found[1]) * len(WRAPPER):
        raise RuntimeError(f"calls have failed: {output}")
    return {in_case("Triple", CPU): used_s * 1e6 / int(found[1])}


def measure_both(run: Run, pid: int, dubbo2_port: int, triple_port: int) -> Figures:
    record = replay(run, "dubbo", dubbo2_port, pid, "echo1k", CONNECTIONS, IN_FLIGHT)
    return select(record, "Dubbo2", cpu_us_per_req=CPU) | measure_triple(run, pid, triple_port)


def measure(run: Run) -> None:
    # Without an interface besides loopback, Dubbo logs a warning for each request.
    add_interface()
    own_port, tonic_port, dubbo2_port, triple_port = free_ports(4)
    command = [*SERVER_CORE, INTEROP / "bindings/run", "dubbo", "server", dubbo2_port, triple_port]
    dubbo = run.start("Dubbo", command, [dubbo2_port, triple_port], {"JAVA_OPTS": "-Xmx1g", "PEER_HOME": run.directory()})
    own = run.start(DIWAN, [*SERVER_CORE, run.program("bindings-echo"), "diwan", f"127.0.0.1:{own_port}"], [own_port])
    tonic = run.start("tonic", [*SERVER_CORE, run.program("bindings-echo"), "tonic", f"127.0.0.1:{tonic_port}"], [tonic_port])
    # Dubbo opens its ports before it has exported all services.
    time.sleep(10)

    products = {
        DIWAN: partial(measure_both, run, own.pid, own_port, own_port),
        "Dubbo": partial(measure_both, run, dubbo.pid, dubbo2_port, triple_port),
        "Bare tonic": partial(measure_triple, run, tonic.pid, tonic_port),
    }
    run.compare("Protocol", products, jvms=["Dubbo"])


BENCHMARK = Benchmark(
    METHOD, measure, ["bindings-echo", "rpcload"], ["bindings", "h2load"], headline=Headline("Triple call", f"Triple: {CPU.name}", ["Dubbo"])
)
