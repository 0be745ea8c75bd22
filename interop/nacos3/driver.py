"""The JVM that runs Nacos' clients, and the arguments that it understands."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

from testkit import Server

BUILD = Path(__file__).parent / "clients/target"

Json = Any


class Driver:
    def __init__(self, jvm: Server) -> None:
        self._jvm = jvm

    def send(self, command: str, **fields: Json) -> Json:
        process = self._jvm.process
        assert process.stdin and process.stdout
        print(json.dumps({"command": command, **fields}), file=process.stdin, flush=True)
        if line := process.stdout.readline():
            return json.loads(line)
        raise AssertionError(f"WRONG: the driver exited during {command} {fields}")


@contextmanager
def java_driver(version: str, home: Path) -> Iterator[Driver]:
    """The clients keep snapshots below `home` and use them when a server fails, so it must be empty."""
    libraries = BUILD / version
    # nacos-client has its own copies of the classes of nacos-api and nacos-common, and they must take precedence.
    class_path = f"{BUILD}/classes:{libraries}/nacos-client-{version}.jar:{libraries}/*"
    options = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Duser.home={home}", "-Dproject.name=interop"]
    options += ["-Dcom.alibaba.nacos.client.local.ip=127.0.0.1", "-Dnacos.logging.default.config.enabled=false"]
    command = ["java", *options, "-cp", class_path, "com.diwan.nacos3.Driver"]
    with Server("the Java clients", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as jvm:
        yield Driver(jvm)


def bean(class_name: str, **fields: Json) -> Json:
    """An object of a class below `com.alibaba.nacos`."""
    return {"@class": class_name, **fields}


def null(class_name: str) -> Json:
    """A null that selects an overload by its type."""
    return {"@class": class_name, "@null": True}


def callback(kind: str) -> Json:
    """A new listener, filter or selector. `Callbacks.java` lists the kinds."""
    return {"@callback": str(uuid4()), "kind": kind}
