"""A reverse proxy in front of executors, which records the scheduler's requests and can fail them."""

import json
import threading
import time
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from testkit import LOOPBACK, http_request


@dataclass
class Outage:
    """The gateway responds with `status` to a job's next runs. It may have forwarded them."""

    status: int
    runs_left: int
    forwards: bool


@dataclass
class Call:
    executor: str
    path: str
    headers: dict[str, str]
    body: dict[str, Any]
    received_ms: int
    response: str = "none yet"


class Gateway:
    def __init__(self) -> None:
        self.calls: list[Call] = []
        self.outages: dict[int, Outage] = {}
        # The name of the executor behind each URL.
        self.executors: dict[str, str] = {}

    def calls_for(self, job: int, path: str) -> list[Call]:
        return [call for call in self.calls if call.path == path and call.body.get("jobId") == job]

    def serve(self, executor: str, port: int) -> None:
        """Opens a port that leads to the executor at `port`."""
        gateway = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                text = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
                headers = {name.lower(): value for name, value in self.headers.items()}
                body = json.loads(text) if text.startswith("{") else {}
                call = Call(executor, self.path, headers, body, time.time_ns() // 1_000_000)
                status, response = gateway._handle(call, text, port)

                self.send_response(status)
                self.send_header("content-length", str(len(response)))
                self.end_headers()
                self.wfile.write(response)

            def log_message(self, *_: object) -> None:
                pass

        class Listener(ThreadingHTTPServer):
            request_queue_size = 256

        listener = Listener((LOOPBACK, 0), Handler)
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        self.executors[f"http://{LOOPBACK}:{listener.server_port}/"] = executor

    def _handle(self, call: Call, text: str, port: int) -> tuple[int, bytes]:
        self.calls.append(call)
        outage = self.outages.get(call.body["jobId"]) if call.path == "/run" else None

        if outage and outage.runs_left:
            outage.runs_left -= 1
            if outage.forwards:
                http_request(f"{LOOPBACK}:{port}", "POST", call.path, text, call.headers)
            call.response = f"HTTP {outage.status}"
            return outage.status, b"<html>no healthy upstream</html>"

        status, response = http_request(f"{LOOPBACK}:{port}", "POST", call.path, text, call.headers)
        call.response = f"code {response['code']}"
        return status, json.dumps(response).encode()
