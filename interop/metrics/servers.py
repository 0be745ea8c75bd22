"""The servers and the protocols that the checks of the metrics store share.

Each check is started as `CHECK DIWAN WORK`. The checks use fixed ports, so run them through interop/check-metrics.
"""

import json
import os
import ssl
import struct
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))
import testkit

DIWAN, WORK = sys.argv[1], Path(sys.argv[2])
IS_LONG = os.environ.get("TEST_TIER") == "long"
SEED = int(os.environ.get("TEST_SEED", "1"))
# OpenTelemetry's agent exports only once a minute by default.
TIMEOUT_S = 2 * testkit.TIMEOUT_S
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
BEGAN = time.monotonic()

Labels = dict[str, str]
# A time in milliseconds and a value. None is a stale marker.
Sample = tuple[int, float | None]


def passed(name: str) -> None:
    sys.stdout.write(f"ok {name} ({time.monotonic() - BEGAN:.0f} s)\n")


def expect(name: str, actual: object, expected: object) -> None:
    assert actual == expected, f"WRONG: {name}: expected {expected!r:.1500}, got {actual!r:.1500}"


def eventually(name: str, read: Callable[[], object], expected: object = True, interval_s: float = 0.1) -> None:
    testkit.eventually_equal(name, read, expected, timeout_s=TIMEOUT_S, interval_s=interval_s)


def request(url: str, body: bytes | None = None, headers: dict[str, str] | None = None, method: str | None = None) -> tuple[int, bytes]:
    try:
        with HTTP.open(urllib.request.Request(url, body, headers or {}, method=method), timeout=TIMEOUT_S) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


@contextmanager
def serve(port: int, respond: Callable[[BaseHTTPRequestHandler, bytes], tuple[int, str]], tls: ssl.SSLContext | None = None) -> Iterator[None]:
    """Runs an HTTP server. `respond` returns a status with the body, or with the location of a redirect."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status, text = respond(self, self.rfile.read(int(self.headers.get("Content-Length", 0))))
            self.send_response(status)
            if status == 307:
                self.send_header("Location", text)
            self.send_header("Content-Type", "application/json" if text.startswith("[") else "text/plain")
            self.send_header("Content-Length", str(len(text.encode())))
            self.end_headers()
            self.wfile.write(text.encode())

        do_POST = do_GET

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield
        finally:
            server.shutdown()


def varint(number: int) -> bytes:
    out = bytearray()
    while number >= 0x80:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def field(number: int, content: bytes) -> bytes:
    return bytes([number << 3 | 2]) + varint(len(content)) + content


def encode_samples(samples: Iterable[Sample]) -> bytes:
    stale = struct.pack("<Q", 0x7FF0000000000002)
    return b"".join(field(2, b"\x09" + (stale if value is None else struct.pack("<d", value)) + b"\x10" + varint(at)) for at, value in samples)


def encode_series(labels: Labels, samples: bytes) -> bytes:
    """Returns a `WriteRequest` with one series. A concatenation of requests is also a request."""
    pairs = (field(1, field(1, name.encode()) + field(2, value.encode())) for name, value in sorted(labels.items()))
    return field(1, b"".join(pairs) + samples)


class Process(testkit.Server):
    """A program with its own directory below WORK."""

    def __init__(self, name: str, port: int | None, command: Sequence[object], environment: dict[str, str] | None = None) -> None:
        self.port = port
        self.url = f"http://127.0.0.1:{port}"
        self.environment = environment or {}
        self.directory = WORK / name
        self.directory.mkdir(parents=True, exist_ok=True)

        # The settings of the host must not redirect the telemetry.
        variables = {key: value for key, value in os.environ.items() if not key.startswith(("OTEL_", "DIWAN_"))} | self.environment
        super().__init__(name, command, [port] if port else [], log_path=self.directory / "log", cwd=self.directory, env=variables)


class Store(Process):
    """A server with Prometheus' API."""

    def is_ready(self) -> bool:
        return super().is_ready() and request(f"{self.url}/api/v1/query?query=1")[0] == 200

    def call(self, method: str, route: str, parameters: dict[str, Any]) -> tuple[int, dict[str, Any]]:
        url, form = f"{self.url}/api/v1/{route}", urllib.parse.urlencode(parameters, doseq=True)
        status, body = request(url, form.encode()) if method == "POST" else request(f"{url}?{form}")
        return status, json.loads(body)

    def data(self, route: str, parameters: dict[str, Any], method: str = "GET") -> Any:
        status, body = self.call(method, route, parameters)
        assert (status, body["status"]) == (200, "success"), f"WRONG: {self.name}: {method} {route} {parameters}: {status} {body}"
        return body["data"]

    def values(self, query: str, label: str = "", **parameters: object) -> dict[str, float]:
        """Returns the values of an instant query, by one of their labels."""
        result = self.data("query", {"query": query, **parameters})["result"]
        values = {one["metric"].get(label, ""): float(one["value"][1]) for one in result}
        assert len(values) == len(result), f"WRONG: {query} returns several series with the same {label!r}: {result}"
        return values

    def samples(self, selector: str, **parameters: object) -> dict[str, list[tuple[int, str]]]:
        """Returns the raw samples of a range selector, by the labels of their series."""
        result = self.data("query", {"query": selector, **parameters})["result"]
        return {
            json.dumps(one["metric"], sort_keys=True): [(round(at * 1000), repr(float(value))) for at, value in one["values"]] for one in result
        }

    def write(self, message: bytes) -> None:
        """Sends a `WriteRequest`, as a Snappy block that consists of one literal."""
        body = varint(len(message)) + b"\xfc" + struct.pack("<I", len(message) - 1) + message
        headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy", "X-Prometheus-Remote-Write-Version": "0.1.0"}
        expect(f"a write to {self.name}", request(f"{self.url}/api/v1/write", body, headers), (204, b""))


class Node(Store):
    """A node with the default roles and ports. `settings` continue the table `[metrics]`."""

    def __init__(self, name: str, settings: str = "") -> None:
        super().__init__(name, 9090, [DIWAN, "server", "--config", "node.toml"])
        self.configure(settings)

    def configure(self, settings: str) -> None:
        (self.directory / "node.toml").write_text(f'data = "data"\n[metrics]\n{settings}\n')

    def diwan(self, *arguments: object) -> str:
        return run(DIWAN, *arguments, directory=self.directory)

    def store_config(self, path: Path) -> None:
        """Stores a prometheus.yml as soon as the node's log accepts it."""
        body = json.dumps({"text": path.read_text()}).encode()
        url = "http://127.0.0.1:8790/metrics/v1/config"
        eventually("the node stores prometheus.yml", lambda: request(url, body, {"Content-Type": "application/json"}, "PUT")[0], 200)


class Prometheus(Store):
    def __init__(self, name: str, port: int, config: object = None, flags: Sequence[str] = ()) -> None:
        receiver = ["--web.enable-remote-write-receiver", f"--web.listen-address=127.0.0.1:{port}"]
        super().__init__(name, port, ["prometheus", "--config.file=config.yml", "--storage.tsdb.path=data", *receiver, *flags])
        (self.directory / "config.yml").write_text(json.dumps(config or {}))


class VictoriaMetrics(Store):
    def __init__(self, name: str, port: int) -> None:
        flags = ["-storageDataPath=data", f"-httpListenAddr=127.0.0.1:{port}", "-search.disableCache", "-search.latencyOffset=1ms"]
        super().__init__(name, port, ["victoria-metrics", *flags])

    def call(self, method: str, route: str, parameters: dict[str, Any]) -> tuple[int, dict[str, Any]]:
        # Otherwise new samples become visible only after a few seconds.
        request(f"{self.url}/internal/force_flush")
        return super().call(method, route, parameters)


def run(*command: object, directory: Path = WORK) -> str:
    result = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=TIMEOUT_S, cwd=directory)
    assert result.returncode == 0, f"WRONG: {command}: {result.stdout}{result.stderr}"
    return result.stdout
