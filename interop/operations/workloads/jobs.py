"""Triggers one job and schedules another, and is the XXL-JOB executor of both."""

import contextlib
import http.server
import json
import threading
from typing import Any, NamedTuple

from namespaces import ROUTER_IP
from testkit import http_request

from ..clients import REQUEST_TIMEOUT_S
from ..cluster import JOB_TOKEN, Cluster
from ..history import now_s
from ..invariants import Invariant, expect, expect_empty, require
from ..node import Node
from .workload import Workload

JOB_PORT = 8080
SCHEDULE_INTERVAL_MS = 2000


class Execution(NamedTuple):
    run_id: int
    job: str
    # The trigger's request ID, or the due time of a scheduled run.
    cause: str
    due_ms: int
    received_s: float


class Executor(http.server.ThreadingHTTPServer):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__((ROUTER_IP, 0), ExecutorHandler)
        self.cluster = cluster
        self.executions: list[Execution] = []


class ExecutorHandler(http.server.BaseHTTPRequestHandler):
    server: Executor

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "{}")

        # The runs of a restored copy, which exists only to be read, are ignored.
        if self.path == "/run" and request and self.client_address[0] not in self.server.cluster.copy_addresses:
            cause = request["executorParams"] or str(request["logDateTime"])
            self.server.executions.append(Execution(request["logId"], request["executorHandler"], cause, request["logDateTime"], now_s()))

        # This executor serves no logs, so a new leader sends a run again if it is in doubt.
        body = json.dumps({"code": 500 if self.path == "/log" else 200}).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def log_message(self, format: str, *arguments: object) -> None:
        pass


class Jobs(Workload):
    name = "jobs"

    def start(self) -> None:
        self.run_ids: dict[str, int] = {}
        self.reported_count = 0
        self.executor = Executor(self.cluster)
        threading.Thread(target=self.executor.serve_forever, daemon=True).start()

        self.cluster.create("/job/v1/groups/bank", {"addresses": [f"http://{ROUTER_IP}:{self.executor.server_port}/"]})
        self.cluster.create("/job/v1/jobs/triggered", {"app": "bank", "handler": "triggered"})
        self.cluster.create("/job/v1/jobs/scheduled", {"app": "bank", "handler": "scheduled", "schedule": {"every_ms": SCHEDULE_INTERVAL_MS}})
        super().start()

    def write(self, ip: str, number: int) -> None:
        key = f"trigger-{number}"
        with self.history.record(self.name, key, ip):
            self.run_ids[key] = _post(ip, "/job/v1/jobs/triggered/trigger", {"request_id": key, "params": key})["id"]

        unreported = self.executor.executions[self.reported_count :]
        results = [{"logId": execution.run_id, "logDateTim": execution.due_ms, "handleCode": 200} for execution in unreported]
        if results and _post(ip, "/xxl-job-admin/api/callback", results)["code"] == 200:
            self.reported_count += len(results)

    def verify_stored(self, node: Node, until_s: float) -> None:
        run_ids = self._durable_runs(until_s)
        expect_empty(Invariant.DURABILITY, f"{node} has every triggered run", lambda: run_ids - _read_states(node).keys())

    def verify_delivered(self, node: Node, until_s: float) -> None:
        executions = self.executor.executions

        def list_unexecuted() -> set[int]:
            failed = {run_id for run_id, state in _read_states(node).items() if state in ("FAILED", "UNKNOWN")}
            return self._durable_runs(until_s) - failed - {execution.run_id for execution in executions}

        def is_scheduling() -> bool:
            return any(execution.job == "scheduled" and execution.received_s > until_s for execution in executions)

        expect_empty(Invariant.DURABILITY, "every triggered run is executed or reported as failed", list_unexecuted)
        expect(Invariant.AVAILABILITY, "the scheduled job runs", is_scheduling)

        # A run may arrive twice, but only with the same ID.
        first_ids: dict[str, int] = {}
        for execution in executions:
            if not self.history.may_be_lost(execution.received_s, execution.received_s):
                first_id = first_ids.setdefault(execution.cause, execution.run_id)
                require(Invariant.INTEGRITY, first_id == execution.run_id, f"{execution} repeats the run {first_id}")

    def _durable_runs(self, until_s: float) -> set[int]:
        return {self.run_ids[key] for key in self.history.durable(self.name, until_s)}


def _post(ip: str, path: str, body: object) -> Any:
    headers = {"authorization": f"Bearer {JOB_TOKEN}", "XXL-JOB-ACCESS-TOKEN": JOB_TOKEN, "content-type": "application/json"}
    status, response = http_request(f"{ip}:{JOB_PORT}", "POST", path, json.dumps(body), headers, REQUEST_TIMEOUT_S)
    if status != 200:
        raise OSError(f"{ip}: POST {path}: status {status}: {response}")
    return response


def _read_states(node: Node) -> dict[int, str]:
    states: dict[int, str] = {}
    while True:
        page = node.get(f"/job/v1/runs?job=triggered&limit=1000&after={max(states, default=0)}")
        states |= {run["id"]: run["state"] for run in page["runs"]}
        if not page["more"]:
            return states
