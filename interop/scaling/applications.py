"""Applications that start with Nacos' Java client, and read their configuration and a service's instances."""

import contextlib
import os
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from namespaces import ROUTER_IP
from testkit import Server

CLIENT_VERSIONS = ["2.5.2", "3.2.1"]
USER = "admin"
PASSWORD = "password-of-tests"
# The name of both the configuration and the service.
NAME = "orders"
START_INTERVAL_S = 0.5


class Applications:
    """One JVM, in which each start creates new clients without a local copy."""

    def __init__(self, client_version: str, work: Path) -> None:
        launcher = Path(__file__).parents[1] / "nacos/nacos"
        command = [launcher, "starts", "--server", f"{ROUTER_IP}:8848", "--user", USER, "--password", PASSWORD, "--name", NAME]
        environment = os.environ | {"CLIENT_VERSION": client_version, "JAVA_OPTIONS": os.environ.get("QUICK_JVM", ""), "TMPDIR": str(work)}
        pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self._process = Server("the applications", command, log_path=work / "applications.log", env=environment, **pipes).spawn().process

    def start_one(self) -> str:
        """Returns `read VALUE [INSTANCES]`, or `failed REASON` if the application has got an exception."""
        assert self._process.stdin and self._process.stdout
        print(file=self._process.stdin, flush=True)
        return str(self._process.stdout.readline()).strip() or "the JVM has exited"

    @contextlib.contextmanager
    def starting(self) -> Iterator[list[str]]:
        """Starts one application after another during the block, and collects their results."""
        results = []
        stopping = threading.Event()

        def keep_starting() -> None:
            results.append(self.start_one())
            while not stopping.wait(START_INTERVAL_S):
                results.append(self.start_one())

        thread = threading.Thread(target=keep_starting, daemon=True)
        thread.start()
        try:
            yield results
        finally:
            stopping.set()
            thread.join()
