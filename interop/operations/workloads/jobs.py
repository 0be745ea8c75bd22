"""Triggers one job and schedules another, and is the XXL-JOB executor of both."""

import contextlib
import http.server
import json
import threading
import time
from typing import Any, NamedTuple

from namespaces import ROUTER_IP

from ..clients import xxl_job
from ..cluster import Cluster
from ..history import now_s
from ..invariants import Invariant, expect, expect_empty, require
from ..node import Node
from .workload import Workload

TRIGGERED_JOB = "triggered"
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
        # The IDs of the runs that have arrived with another token than the executor's.
        self.rejected_run_ids: list[int] = []
        # The addresses of all nodes that have sent a request, including restored copies.
        self.caller_ips: set[str] = set()


class ExecutorHandler(http.server.BaseHTTPRequestHandler):
    server: Executor

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "{}")

        body = json.dumps(self._execute(request)).encode()

        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def _execute(self, request: dict[str, Any]) -> dict[str, object]:
        cluster = self.server.cluster
        self.server.caller_ips.add(self.client_address[0])
        # The runs of a restored copy, which exists only to be read, are ignored.
        is_run = self.path == "/run" and request and self.client_address[0] not in cluster.copy_addresses

        if self.headers.get(xxl_job.TOKEN_HEADER) != cluster.job_token:
            if is_run:
                self.server.rejected_run_ids.append(request["logId"])
            return {"code": xxl_job.FAILURE, "msg": "The access token is wrong."}

        if is_run:
            cause = request["executorParams"] or str(request["logDateTime"])
            self.server.executions.append(Execution(request["logId"], request["executorHandler"], cause, request["logDateTime"], now_s()))

        # This executor serves no logs, so a new leader sends a run again if it is in doubt.
        return {"code": xxl_job.FAILURE if self.path == "/log" else xxl_job.SUCCESS}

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
        self.cluster.create(f"/job/v1/jobs/{TRIGGERED_JOB}", {"app": "bank", "handler": "triggered"})
        self.cluster.create("/job/v1/jobs/scheduled", {"app": "bank", "handler": "scheduled", "schedule": {"every_ms": SCHEDULE_INTERVAL_MS}})
        super().start()

    def write(self, ip: str, number: int) -> None:
        key = f"trigger-{number}"
        with self.history.record(self.name, key, ip):
            self.run_ids[key] = xxl_job.trigger(ip, self.cluster.job_token, TRIGGERED_JOB, key)

        unreported = self.executor.executions[self.reported_count :]
        results = [{"logId": execution.run_id, "logDateTim": execution.due_ms, "handleCode": 200} for execution in unreported]
        if results and xxl_job.report_results(ip, self.cluster.job_token, results):
            self.reported_count += len(results)

    def verify_stored(self, node: Node, until_s: float) -> None:
        run_ids = self._durable_runs(until_s)
        expect_empty(Invariant.DURABILITY, f"{node} has every triggered run", lambda: run_ids - _read_states(node).keys())

    def list_later_writes(self, node: Node, since_s: float) -> set[str]:
        states = _read_states(node)
        return {key for key in self.history.started_since(self.name, since_s) if self.run_ids.get(key) in states}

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

        self._require_unique_run_ids()

    def _require_unique_run_ids(self) -> None:
        """Even the ID of a lost run must not be used again, because its executor has seen it."""
        triggered = [(run_id, key) for key, run_id in self.run_ids.copy().items()]
        executed = [(execution.run_id, execution.cause) for execution in self.executor.executions]

        causes: dict[int, str] = {}
        for run_id, cause in triggered + executed:
            first_cause = causes.setdefault(run_id, cause)
            # A leader that is cut off logs runs while the majority starts others, and a recovery commits them.
            is_permitted = first_cause == cause or (self._may_be_lost(first_cause) and self._may_be_lost(cause))
            require(Invariant.INTEGRITY, is_permitted, f"the runs for {first_cause} and {cause} both have the ID {run_id}")

    def _may_be_lost(self, cause: str) -> bool:
        """Returns whether a run was triggered or due in a period whose writes may be lost."""
        trigger = self.history.attempted(self.name).get(cause)
        requested_s = trigger.started_s if trigger else now_s() - time.time() + int(cause) / 1000
        return self.history.may_be_lost(requested_s, requested_s)

    def _durable_runs(self, until_s: float) -> set[int]:
        return {self.run_ids[key] for key in self.history.durable(self.name, until_s)}


def _read_states(node: Node) -> dict[int, str]:
    states: dict[int, str] = {}
    while True:
        page = node.get(f"/job/v1/runs?job={TRIGGERED_JOB}&limit=1000&after={max(states, default=0)}")
        states |= {run["id"]: run["state"] for run in page["runs"]}
        if not page["more"]:
            return states
