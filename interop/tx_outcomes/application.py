"""An instance of the Java service, and the calls to it. service/src/Bank.java describes the protocol."""

import contextlib
import socket
import time
from dataclasses import dataclass
from enum import StrEnum, auto
from pathlib import Path

from nat_layout import BALANCER_IP, ZonedHost
from testkit import TIMEOUT_S, Server

from . import database

PORT = 9000
# Seata's clients send a commit five times, and wait for up to 30 s each time.
CALL_TIMEOUT_S = 3 * TIMEOUT_S

_BUILDS = Path(__file__).parent / "service/target"
_JVM_OPTIONS = ["-Xmx200m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Dorg.slf4j.simpleLogger.showDateTime=true"]
_OPENED_PACKAGES = [f"--add-opens=java.base/java.{name}=ALL-UNNAMED" for name in ("lang", "math", "util", "time")]
_REGISTRY_CONF = 'registry {\n type = "file"\n}\nconfig {\n type = "file"\n file.name = "file.conf"\n}\n'
_FILE_CONF = f'service {{\n vgroupMapping.default_tx_group = "default"\n default.grouplist = "{BALANCER_IP}:8091"\n}}\n'


class Result(StrEnum):
    PAUSED = auto()
    RETURNED = auto()
    THROWN = auto()
    # The instance is not running, or was killed during the call.
    LOST = auto()
    HUNG = auto()


@dataclass(frozen=True)
class Response:
    result: Result
    detail: str
    # The time of the request, from `time.monotonic`.
    requested: float

    def __str__(self) -> str:
        return f"{self.result} {self.detail}"


class Call:
    def __init__(self, ip: str) -> None:
        self._ip = ip
        self._socket = socket.socket()
        self._socket.settimeout(CALL_TIMEOUT_S)
        self._lines = self._socket.makefile()

    def start(self, *words: object) -> Response:
        # After a failure to connect, the exchange fails too.
        with contextlib.suppress(OSError):
            self._socket.connect((self._ip, PORT))
        return self._exchange(" ".join(map(str, words)))

    def resume(self, *, throws: bool) -> Response:
        return self._exchange("throw" if throws else "return")

    def _exchange(self, line: str) -> Response:
        requested = time.monotonic()
        try:
            self._socket.sendall(f"{line}\n".encode())
            result, _, detail = self._lines.readline().strip().partition(" ")
        except TimeoutError:
            result, detail = Result.HUNG, f"for {CALL_TIMEOUT_S:.0f} s"
        except OSError as error:
            result, detail = Result.LOST, str(error)

        if result != Result.PAUSED:
            self._lines.close()
            self._socket.close()
        return Response(Result(result or Result.LOST), detail, requested)


class Instance(Server):
    def __init__(self, number: int, host: ZonedHost, directory: Path, version: str, server: str) -> None:
        self._ip = host.ip
        home = directory / f"instance-{number}"
        home.mkdir()
        (home / "registry.conf").write_text(_REGISTRY_CONF)
        (home / "file.conf").write_text(_FILE_CONF)

        # Client 1.4 creates XA connections only with MySQL's driver. With that driver, later clients treat MariaDB 10 as
        # a recent MySQL, and give up the connection that alone can finish a prepared branch.
        xa_driver = "mariadb" if server == "mariadb" and not version.startswith("1.4") else "mysql"
        class_path = f"{home}:{_BUILDS / version}/classes:{_BUILDS / version}/lib/*"
        java = ["java", *_JVM_OPTIONS, *_OPENED_PACKAGES, f"-Duser.home={home}", "-cp", class_path]
        command = host.command([*java, "Bank", number, PORT, database.ADDRESS, xa_driver])
        super().__init__(f"instance {number}", command, ready=self.connect, log_path=home / "output.log", cwd=home)

    def call(self) -> Call:
        return Call(self._ip)

    def connect(self) -> bool:
        """Makes the resource manager connect. An idle client 1.4 does not reconnect in its first minute."""
        return self.call().start("connect").result == Result.RETURNED
