"""A node on its own host, with its own disk and clock."""

import contextlib
import ctypes
import functools
import itertools
import json
import mmap
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Self

import s3_server
import testkit
from namespaces import Host, dropping_packets
from testkit import TIMEOUT_S, TIMEOUT_SCALE, http_request

from .history import log
from .invariants import Invariant, Violation, expect, succeeds

NODE_PORT = 8701
ADMIN_ADDRESS = "127.0.0.1:8790"
ADMIN_TIMEOUT_S = 10 * TIMEOUT_SCALE
# The disk is in memory, where only its used part takes space.
DISK_BYTES = 2 << 30
SCRUB_SETTING = "storage.scrub_interval_s"
SCRUB_INTERVAL_S = 15
# `has_setting` searches for a word, and `zone` is also a part of older settings.
LEADER_ZONE_SETTING = "cluster.leader_zone"


class Faults(ctypes.Structure):
    """The memory that is shared with faults.c in the node's process."""

    _fields_ = [("sync_delay_ms", ctypes.c_int64), ("clock_offset_s", ctypes.c_int64)]


@functools.cache
def build_faults_library() -> Path:
    library = Path("faults.so").absolute()
    source = Path(__file__).with_name("faults.c")
    subprocess.run(["cc", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", library, source], check=True)
    return library


@functools.cache
def has_setting(binary: str, setting: str) -> bool:
    return setting.split(".")[-1] in subprocess.check_output([binary, "server", "--print-config"], text=True)


class Node(testkit.Server):
    """A `diwan server`. Changes of `binary` and `settings` apply at its next start."""

    def __init__(self, number: int, binary: str, zone: str, settings: dict[str, object]) -> None:
        self.host = Host(number)
        self.ip = self.host.ip
        self.address = f"{self.ip}:{NODE_PORT}"
        self.admin = ADMIN_ADDRESS
        self.binary = binary
        self.zone = zone

        self.directory = Path(f"node{number}").absolute()
        self.disk = self.directory / "disk"
        self.data = self.disk / "data"
        self.settings = {"host": self.ip, "data": str(self.data), **settings}
        self.disk.mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "disk", self.disk], check=True)

        faults_file = self.directory / "faults"
        faults_file.write_bytes(bytes(Faults()))
        with faults_file.open("r+b") as file:
            self.faults = Faults.from_buffer(mmap.mmap(file.fileno(), 0))

        self._environment = s3_server.ENVIRONMENT | {"LD_PRELOAD": str(build_faults_library()), "FAULTS_FILE": str(faults_file)}
        super().__init__(f"node{number}", [], log_path=f"node{number}.log", env=self._environment)

    def __repr__(self) -> str:
        return self.name

    def spawn(self) -> Self:
        settings = self.settings | ({SCRUB_SETTING: SCRUB_INTERVAL_S} if has_setting(self.binary, SCRUB_SETTING) else {})
        settings |= {"zone": self.zone} if has_setting(self.binary, LEADER_ZONE_SETTING) else {}
        config = self.directory / "node.toml"
        config.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items()))

        log(f"{self} starts")
        self.command = [self.binary, "server", "--config", str(config)]
        with self.host.entered():
            return super().spawn()

    def crash(self) -> None:
        log(f"{self} is killed")
        self.kill()

    def shut_down(self) -> None:
        self.require_running()
        log(f"{self} is stopped")
        self.stop()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Stops all threads of the process, if it is running."""
        if self.is_running():
            self.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        yield
        self.send_signal(signal.SIGCONT)

    def is_ready(self) -> bool:
        return succeeds(lambda: self.get("/readyz"))

    def require_running(self) -> None:
        if not self.is_running():
            raise Violation(Invariant.AVAILABILITY, f"{self} exited with {self.process.returncode}: {self.log().splitlines()[-1:]}")

    def expect_readiness(self, invariant: Invariant, status: int, timeout_s: float = TIMEOUT_S) -> None:
        def read_readiness() -> tuple[int, Any]:
            self.require_running()
            return self.request("GET", "/readyz")

        expect(invariant, f"/readyz of {self} returns {status}", read_readiness, lambda response: response[0] == status, timeout_s)

    def expect_ready(self) -> None:
        self.expect_readiness(Invariant.AVAILABILITY, 200)

    def request(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        text = None if body is None else json.dumps(body)
        with self.host.entered():
            return http_request(self.admin, method, path, text, {"content-type": "application/json"}, ADMIN_TIMEOUT_S)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Returns a response of the admin API. Raises an OSError unless it is successful."""
        status, response = self.request(method, path, body)
        if status >= 300:
            raise OSError(f"{self}: {method} {path}: status {status}: {response}")
        return response

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def metric(self, name: str) -> float:
        """Returns the value of a metric. `name` includes the labels, if it has any."""
        values = [line.split()[1] for line in self.get("/metrics").splitlines() if line.startswith(f"{name} ")]
        if not values:
            raise OSError(f"{self} does not report {name}")
        return float(values[0])

    def run(self, *arguments: str) -> str:
        """Runs a `diwan` command on the node's host and returns its output. Raises an OSError if it fails."""
        description = f"{self}: diwan {' '.join(arguments)}"
        log(description)
        try:
            with self.host.entered():
                return subprocess.check_output(
                    [self.binary, *arguments], stderr=subprocess.STDOUT, text=True, env=self._environment, timeout=TIMEOUT_S
                )
        except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
            reason = error.output or "timed out"
            log(f"the command failed: {reason!r:.400}")
            raise OSError(f"{description}: {reason}") from error

    def resize_disk(self, size_bytes: int) -> None:
        subprocess.run(["mount", "--options-mode", "ignore", "-o", f"remount,size={size_bytes}", self.disk], check=True)

    def erase_disk(self) -> None:
        shutil.rmtree(self.data)

    def files(self, *patterns: str) -> list[Path]:
        return sorted(path for pattern in patterns for path in self.data.glob(pattern) if path.is_file())


@contextlib.contextmanager
def separated(side: Sequence[Node], other_side: Sequence[Node]) -> Iterator[None]:
    """Drops all packets between two sets of nodes. The clients still reach both."""
    log(f"cutting {side} off from {other_side}")
    with contextlib.ExitStack() as rules:
        for node, other in itertools.product(side, other_side):
            rules.enter_context(dropping_packets(node.ip, other.ip))
            rules.enter_context(dropping_packets(other.ip, node.ip))
        yield
