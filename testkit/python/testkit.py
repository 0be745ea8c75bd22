"""The harness of the Python checks and benchmarks: waiting, ports, server processes, nodes and clusters.

It needs only the standard library. A script adds this directory to `sys.path`, so that it runs without any setup.

    with Node(binary, directory, roles=["config"]) as node:
        eventually("the node is the leader", lambda: node.get("/raft/config")["leading"])

The environment variable TEST_TIMEOUT_SCALE multiplies the deadline on a slow host.
"""

import asyncio
import atexit
import contextlib
import http.client
import json
import os
import random
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar

T = TypeVar("T")

TIMEOUT_SCALE = float(os.environ.get("TEST_TIMEOUT_SCALE") or 1)
TIMEOUT_S = 60 * TIMEOUT_SCALE
POLL_INTERVAL_S = 0.05
LOG_TAIL_LINES = 15
LOOPBACK = "127.0.0.1"
# The Rust tests and the shell scripts use lower ports. The kernel assigns higher ones to outgoing connections.
PORT_RANGE = range(28_000, 32_768)

_port_reservations: list[socket.socket] = []
# The servers whose logs can explain a failure. A server leaves the list at the end of its `with` block.
_servers: list["Server"] = []


def poll(
    read: Callable[[], T],
    accept: Callable[[T], object] = bool,
    *,
    timeout_s: float = TIMEOUT_S,
    interval_s: float = POLL_INTERVAL_S,
    ignore: tuple[type[BaseException], ...] = (),
) -> T:
    """Returns the first result of `read` that is accepted, or the last result at the deadline.

    The exceptions in `ignore` are retried until the deadline. An explicit `timeout_s` is not scaled, because it is
    meant for a deadline that is itself the assertion.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            result = read()
            if accept(result) or time.monotonic() >= deadline:
                return result
        except ignore:
            if time.monotonic() >= deadline:
                raise
        time.sleep(interval_s)


def eventually(
    what: str,
    read: Callable[[], T],
    accept: Callable[[T], object] = bool,
    *,
    timeout_s: float = TIMEOUT_S,
    interval_s: float = POLL_INTERVAL_S,
    ignore: tuple[type[BaseException], ...] = (),
) -> T:
    """Waits as `poll` does, but raises an AssertionError that names `what` at the deadline."""
    try:
        result = poll(read, accept, timeout_s=timeout_s, interval_s=interval_s, ignore=ignore)
    except ignore as error:
        raise _timeout_error(what, timeout_s, error) from error

    if not accept(result):
        raise _timeout_error(what, timeout_s, result)
    return result


def eventually_equal(what: str, read: Callable[[], object], expected: object, **options: Any) -> None:
    """Waits until `read` returns `expected`. The options are those of `eventually`."""
    eventually(f"{what}: expected {expected!r:.1500}", read, lambda actual: actual == expected, **options)


async def eventually_async(what: str, read: Callable[[], Awaitable[T]], *, timeout_s: float = TIMEOUT_S) -> T:
    """Waits for a true result of a coroutine function without blocking the event loop."""
    deadline = time.monotonic() + timeout_s
    while not (result := await read()):
        if time.monotonic() >= deadline:
            raise _timeout_error(what, timeout_s, result)
        await asyncio.sleep(POLL_INTERVAL_S)
    return result


def _timeout_error(what: str, timeout_s: float, last_result: object) -> AssertionError:
    # The shell scripts select the lines with WRONG for their summaries.
    return AssertionError(f"WRONG: timed out after {timeout_s:g} s: {what}; last result: {last_result!r:.1500}")


def free_port(*offsets: int) -> int:
    """Reserves an unused TCP port, and the ports at `offsets` from it, until this process exits.

    The reservation is a UDP socket with the same number. Other users of this module therefore skip the port, even
    before its server has started or while it restarts.
    """
    for port in random.SystemRandom().sample(PORT_RANGE, len(PORT_RANGE)):
        ports = [port + offset for offset in (0, *offsets)]
        if all(candidate in PORT_RANGE for candidate in ports) and _reserve(ports):
            return port
    raise OSError(f"no free port in {PORT_RANGE}")


def free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]


def _reserve(ports: list[int]) -> bool:
    reservations = [socket.socket(type=socket.SOCK_DGRAM) for _ in ports]
    try:
        for reservation, port in zip(reservations, ports, strict=True):
            reservation.bind((LOOPBACK, port))
            with socket.socket() as probe:
                probe.bind((LOOPBACK, port))
    except OSError:
        for reservation in reservations:
            reservation.close()
        return False

    _port_reservations.extend(reservations)
    return True


def is_listening(port: int, host: str = LOOPBACK) -> bool:
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex((host, port)) == 0


def http_request(
    address: str, method: str, path: str, body: str | None = None, headers: Mapping[str, str] | None = None, timeout_s: float = TIMEOUT_S
) -> tuple[int, Any]:
    """Sends a request to HOST:PORT. Returns the status and the body, which is decoded if it is JSON."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=timeout_s)) as connection:
        connection.request(method, path, None if body is None else body.encode(), headers or {})
        response = connection.getresponse()
        text = response.read().decode(errors="replace")

    try:
        return response.status, json.loads(text)
    except ValueError:
        return response.status, text


class Server:
    """A process that can be started, stopped and started again.

    It is ready when all `ports` accept connections and `ready` returns a true value. It is killed at the end of its
    `with` block, or else when the script exits. The end of its log is printed if the block or the script raises an
    exception.

    The output goes to `log_path`, or to a temporary file. `popen_options` are passed to `subprocess.Popen`. With
    `start_new_session=True`, signals also reach the children of the process.
    """

    process: "subprocess.Popen[Any]"

    def __init__(
        self,
        name: str,
        command: Iterable[object],
        ports: Iterable[int] = (),
        *,
        ready: Callable[[], object] = lambda: True,
        log_path: str | Path | None = None,
        **popen_options: Any,
    ) -> None:
        self.name = name
        self.command = [str(word) for word in command]
        self._ports = list(ports)
        self._ready = ready
        self._log = open(log_path, "a+b") if log_path else tempfile.TemporaryFile("a+b")
        self._popen_options: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": self._log, "stderr": self._log, **popen_options}

    def __enter__(self) -> Self:
        return self if self in _servers else self.start()

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if self not in _servers:
            return
        self.kill()
        _servers.remove(self)

        is_success = error is None or isinstance(error, SystemExit) and not error.code
        if not is_success:
            self.print_log()

    @property
    def pid(self) -> int:
        return self.process.pid

    def spawn(self) -> Self:
        """Starts the process without waiting for it."""
        self.process = subprocess.Popen(self.command, **self._popen_options)
        if self not in _servers:
            _servers.append(self)
        return self

    def start(self, timeout_s: float = TIMEOUT_S, interval_s: float = POLL_INTERVAL_S) -> Self:
        """Starts the process and waits until it is ready."""
        self.spawn()
        try:
            self.wait_until_ready(timeout_s, interval_s)
        except BaseException:
            self.kill()
            raise
        return self

    def is_running(self) -> bool:
        return self.process.poll() is None

    def is_ready(self) -> bool:
        return all(map(is_listening, self._ports)) and bool(self._ready())

    def wait_until_ready(self, timeout_s: float = TIMEOUT_S, interval_s: float = POLL_INTERVAL_S) -> None:
        """Raises an AssertionError at the deadline, or as soon as the process exits."""
        eventually(
            f"{self.name} is ready", lambda: not self.is_running() or self.is_ready(), timeout_s=timeout_s, interval_s=interval_s, ignore=(OSError,)
        )
        if not self.is_running():
            raise AssertionError(f"WRONG: {self.name} exited with {self.process.returncode}")

    def send_signal(self, number: int) -> None:
        if not self._popen_options.get("start_new_session"):
            self.process.send_signal(number)
        elif self.process.returncode is None:
            # The ID of a process that has been waited for may already belong to another one.
            os.killpg(self.pid, number)

    def stop(self, timeout_s: float = TIMEOUT_S) -> int:
        """Sends SIGTERM and returns the exit status. At the deadline, kills the process and raises TimeoutExpired."""
        self.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(timeout_s)
        finally:
            self.kill()

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)
        self.process.wait()

    def log(self) -> str:
        """Returns the output of all runs, even if the log's directory has been deleted."""
        descriptor = self._log.fileno()
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def print_log(self) -> None:
        if lines := self.log().splitlines()[-LOG_TAIL_LINES:]:
            print(f"-- the log of {self.name} ends with:", *(line[:300] for line in lines), sep="\n", file=sys.stderr)


class Node(Server):
    """A `diwan server` whose configuration and data are in `directory`. By default, `ready` requests `/readyz`.

    `settings` is TOML that follows the keys `node`, `admin` and `data`. `address` and `admin` default to free ports.
    If `roles` is given, all other roles are off. The remaining options are those of `Server`.
    """

    def __init__(
        self,
        binary: str | Path,
        directory: str | Path,
        settings: str = "",
        *,
        roles: Sequence[str] | None = None,
        arguments: Sequence[str] = (),
        address: str | None = None,
        admin: str | None = None,
        data: str | Path = "data",
        **options: Any,
    ) -> None:
        self.binary = os.path.abspath(binary)
        self.directory = Path(directory).absolute()
        self.data = self.directory / data
        self.address = address or f"{LOOPBACK}:{free_port()}"
        self.admin = admin or f"{LOOPBACK}:{free_port()}"

        self.directory.mkdir(parents=True, exist_ok=True)
        config = self.directory / "node.toml"
        config.write_text(f'node = "{self.address}"\nadmin = "{self.admin}"\ndata = "{self.data}"\n{settings}\n')

        command = [self.binary, "server", "--config", config, *arguments]
        if roles is not None:
            usage = subprocess.check_output([self.binary, "server", "--help"], text=True)
            all_roles = re.findall(r"^ +--no-(\w+)\s", usage, re.MULTILINE)
            command += [f"--no-{role}" for role in all_roles if role not in roles]

        options.setdefault("ready", lambda: http_request(self.admin, "GET", "/readyz")[0] == 200)
        super().__init__(f"node {self.address}", command, **options)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Sends JSON to the admin API and returns the response. Raises an OSError unless the status is 200."""
        text = None if body is None else json.dumps(body)
        status, response = http_request(self.admin, method, path, text, {"content-type": "application/json"} if text else {})
        if status != 200:
            raise OSError(f"{method} {path}: status {status}: {response}")
        return response

    def get(self, path: str) -> Any:
        return self.call("GET", path)


@contextlib.contextmanager
def cluster(nodes: Sequence[Node]) -> Iterator[None]:
    """Runs new nodes as the members of one cluster. The block is entered when all of them are ready."""
    peers = ",".join(node.address for node in nodes)
    with contextlib.ExitStack() as running:
        for node in nodes:
            node.command += ["--peers", peers]
            running.enter_context(node.spawn())

        for node in nodes:
            node.wait_until_ready()
        yield


def print_logs() -> None:
    """Prints the end of each server's log. A script calls this if it reports a failure without an exception."""
    for server in _servers:
        server.print_log()


def _report_failure(kind: type[BaseException], error: BaseException, traceback: TracebackType | None) -> None:
    print_logs()
    sys.__excepthook__(kind, error, traceback)


@atexit.register
def _clean_up() -> None:
    for server in reversed(_servers):
        server.kill()
    for reservation in _port_reservations:
        reservation.close()


sys.excepthook = _report_failure
