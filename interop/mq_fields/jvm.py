"""A JVM with one release of the stock client, whose objects this script uses. driver/src/Driver.java is the other end."""

import itertools
import json
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Any, NamedTuple

from nat_layout import ZonedHost
from testkit import TIMEOUT_S, Server

DRIVER = Path(__file__).parent / "driver/target"
OPTIONS = [
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Xmx384m",
    "-Xss256k",
    "-Dfile.encoding=UTF-8",
    "-Drocketmq.client.logLevel=WARN",
    "-Drocketmq.log.level=WARN",
    # The default of 20 s would determine the duration of most scenarios.
    "-Drocketmq.client.rebalance.waitInterval=2000",
]


class Thrown(Exception):
    """An exception of the client."""

    def __init__(self, fields: dict[str, Any]) -> None:
        super().__init__(f"{fields['exception']}: {fields['errorMessage']}")
        self.fields = fields


class Object(NamedTuple):
    """An object in the JVM, or a class if `target` is a name."""

    jvm: "Jvm"
    target: int | str

    def call(self, method: str, *arguments: object) -> Any:
        """Returns all fields of the result."""
        return self.jvm.request(self.target, method, arguments, keep=False)

    def get(self, method: str, *arguments: object) -> "Object":
        """Returns the result as an object. The method `new` of a class is its constructor."""
        return Object(self.jvm, self.jvm.request(self.target, method, arguments, keep=True))

    def set(self, **properties: object) -> None:
        for name, value in properties.items():
            self.call(f"set{name[0].upper()}{name[1:]}", value)


class Callback(NamedTuple):
    """A call of a listener. Its `objects` are the arguments, and exist until the listener returns."""

    method: str
    arguments: list[Any]
    objects: list[Object]


def struct(type_name: str, **fields: object) -> dict[str, object]:
    """Returns an argument of the class with this simple name. Other fields keep their defaults."""
    return {"$type": type_name, **fields}


class Jvm(Server):
    def __init__(self, host: ZonedHost, version: str, home: Path) -> None:
        home.mkdir()
        class_path = f"{DRIVER / version}/classes:{DRIVER / version}/lib/*"
        command = host.command(["java", *OPTIONS, f"-Duser.home={home}", "-cp", class_path, "Driver"])
        super().__init__(f"the client at {host.ip}", command, log_path=home / "output.log", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.host = host
        self._ids = itertools.count()
        self._responses: dict[int, Future[dict[str, Any]]] = {}
        self._listeners: dict[int, Callable[[Callback], object]] = {}
        self._input_lock = threading.Lock()

    def spawn(self) -> "Jvm":
        super().spawn()
        threading.Thread(target=self._read, daemon=True).start()
        return self

    def type(self, name: str) -> Object:
        """Returns a class by its name below `org.apache.rocketmq`."""
        return Object(self, f"org.apache.rocketmq.{name}")

    def listener(self, interface: str, handler: Callable[[Callback], object]) -> dict[str, object]:
        """Returns an argument that implements the interface. Each call of `handler` has a thread of its own."""
        listener_id = next(self._ids)
        self._listeners[listener_id] = handler
        return {"$type": interface, "$listener": listener_id}

    def request(self, target: int | str, method: str, arguments: tuple[object, ...], *, keep: bool) -> Any:
        request_id = next(self._ids)
        pending = self._responses[request_id] = Future()
        values = [{"$object": value.target} if isinstance(value, Object) else value for value in arguments]
        self._write({"id": request_id, "target": target, "method": method, "arguments": values, "keep": keep})

        response = pending.result(2 * TIMEOUT_S)
        if "invalid" in response:
            raise TypeError(f"{method}: {response['invalid']:.500}")
        if "thrown" in response:
            raise Thrown(response["thrown"])
        return response["result"]

    def _write(self, line: dict[str, object]) -> None:
        assert self.process.stdin
        with self._input_lock:
            self.process.stdin.write(json.dumps(line).encode() + b"\n")
            self.process.stdin.flush()

    def _read(self) -> None:
        assert self.process.stdout
        for line in map(json.loads, self.process.stdout):
            if "listener" in line:
                threading.Thread(target=self._call_back, args=[line], daemon=True).start()
            else:
                self._responses.pop(line["id"]).set_result(line)

    def _call_back(self, event: dict[str, Any]) -> None:
        result = None
        try:
            objects = [Object(self, target) for target in event["objects"]]
            result = self._listeners[event["listener"]](Callback(event["method"], event["arguments"], objects))
        finally:
            if self.is_running():
                self._write({"id": event["id"], "returns": result})
