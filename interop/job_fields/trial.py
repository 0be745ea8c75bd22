"""The jobs of one scenario, and everything that executors and the scheduler's records show of them."""

import re
import time
from collections import Counter
from typing import Any

from testkit import eventually

from .deployment import Deployment
from .gateway import Call

# Both schedulers start a retry within about 13 s.
QUIET_S = 18
SETTLE_TIMEOUT_S = 180
DEFAULT_FIELDS = {
    "author": "ops",
    "scheduleType": "NONE",
    "glueType": "BEAN",
    "executorHandler": "echo",
    "executorParam": "stored",
    "executorRouteStrategy": "FIRST",
    "misfireStrategy": "DO_NOTHING",
    "executorBlockStrategy": "SERIAL_EXECUTION",
    "executorTimeout": 0,
    "executorFailRetryCount": 0,
}
# These headers describe the connection, and no executor reads them.
TRANSPORT_HEADERS = {"host", "content-length", "connection", "user-agent", "accept", "accept-charset", "cache-control", "pragma"}

# Values by the name of their field. Values that differ between two runs are replaced by their meaning.
Observations = dict[str, Any]


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Trial:
    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.observations: Observations = {}
        self._jobs: dict[str, int] = {}
        self._started_ms = now_ms()

    def add_job(self, role: str = "job", **fields: object) -> int:
        fields = {**DEFAULT_FIELDS, "jobGroup": self.deployment.group, "jobDesc": f"{role} {id(self)}", **fields}
        self._jobs[role] = int(self.deployment.require("/jobinfo/add", **fields))
        return self._jobs[role]

    def trigger(self, job: int, parameter: str = "given", **fields: object) -> None:
        self.deployment.require("/jobinfo/trigger", id=job, executorParam=parameter, **fields)

    def wait_until_started(self, job: int) -> None:
        eventually("the handler starts", lambda: self.deployment.has_started(job))

    def settle(self) -> None:
        """Waits until no run is in progress, and neither a request nor a record has changed for a while."""
        deadline = time.monotonic() + SETTLE_TIMEOUT_S
        last_state = None
        changed_at = 0.0

        while time.monotonic() < deadline:
            records = [record for job in self._jobs.values() for record in self.deployment.records(job)]
            codes = [(record["triggerCode"], record["handleCode"]) for record in records]
            state = (codes, [len(self.deployment.gateway.calls_for(job, "/run")) for job in self._jobs.values()])

            if state != last_state or (200, 0) in codes:
                last_state = state
                changed_at = time.monotonic()
            elif time.monotonic() > changed_at + QUIET_S:
                return
            time.sleep(2)

    def observe(self) -> Observations:
        for role, job in self._jobs.items():
            self._observe_job(role, job)
        return self.observations

    def _observe_job(self, role: str, job: int) -> None:
        records = {record["id"]: record for record in self.deployment.records(job)}
        kills = self.deployment.gateway.calls_for(job, "/kill")
        self.observations[f"{role}.kills"] = [{**kill.body, "jobId": role} for kill in kills]

        # A run is the first request with its ID. A further one is a repetition.
        calls = self.deployment.gateway.calls_for(job, "/run")
        requests = Counter(call.body["logId"] for call in calls)
        first_calls = {call.body["logId"]: call for call in reversed(calls)}
        runs = sorted(first_calls.values(), key=lambda call: (call.body["broadcastIndex"], call.body["logId"]))
        self.observations[f"{role}.runs"] = len(runs)
        self.observations[f"{role}.records"] = len(records)

        for index, call in enumerate(runs):
            fields = {
                "executor": call.executor,
                "requests": requests[call.body["logId"]],
                "response": call.response,
                **self._describe_request(call, runs[:index], records),
                **self._describe_record(records.get(call.body["logId"], {}), job),
            }
            self.observations.update({f"{role}.{index + 1}.{name}": value for name, value in fields.items()})

    def _describe_request(self, call: Call, earlier: list[Call], records: dict[int, Any]) -> Observations:
        fields = dict(call.body)
        fields["jobId"] = "the job's"
        fields["logId"] = "the record's" if fields["logId"] in records else "unknown"

        same_shard = [other.body for other in earlier if other.body["broadcastIndex"] == fields["broadcastIndex"]]
        for name in "logDateTime", "glueUpdatetime":
            # The database of xxl-job-admin rounds times to seconds.
            if any(other[name] == fields[name] for other in same_shard):
                fields[name] = "as before"
            elif self._started_ms - 1_000 <= fields[name] <= call.received_ms + 1_000:
                fields[name] = "new"

        fields["headers"] = " ".join(sorted(set(call.headers) - TRANSPORT_HEADERS))
        fields["token"] = call.headers.get("xxl-job-access-token")
        fields["content-type"] = call.headers.get("content-type")
        return fields

    def _describe_record(self, record: dict[str, Any], job: int) -> Observations:
        fields = dict(record)
        # The message of a trigger is HTML for XXL-JOB's pages.
        for name in "id", "triggerTime", "triggerMsg", "handleTime":
            fields[name] = "set" if fields.get(name) else None
        fields["jobId"] = fields.get("jobId") == job
        fields["jobGroup"] = fields.get("jobGroup") == self.deployment.group
        fields["executorAddress"] = self.deployment.gateway.executors.get(fields.get("executorAddress", ""))

        if message := fields.get("handleMsg"):
            # Stack frames, IDs and the rest of a long message depend on the run.
            fields["handleMsg"] = re.sub(r"\d{2,}|(?<=ID:)\d", "N", message.split("\n\tat ")[0])[:120]
        return {f"record.{name}": value for name, value in fields.items()}
