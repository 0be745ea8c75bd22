"""The state of one transfer while it runs, which the clients, the participants and the invariants share."""

import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from tx_outcomes.history import History

from .cluster import Cluster
from .definitions import Json
from .plan import Fault, Signal, Transfer


@dataclass(frozen=True)
class Receipt:
    """The acknowledgement of a signal."""

    outcome: str
    value: object
    received_ms: float


@dataclass
class Case:
    transfer: Transfer
    cluster: Cluster
    history: History
    started: float = field(default_factory=time.monotonic)
    # The start time that the first acknowledged start has reported. It identifies the saga's run.
    started_ms: int | None = None
    is_debited: threading.Event = field(default_factory=threading.Event)
    # The verbs of the commands that were accepted, or whose outcome is unknown.
    applied_verbs: list[str] = field(default_factory=list)
    rejected_changes: list[tuple[str, Any]] = field(default_factory=list)
    receipts: list[Receipt] = field(default_factory=list)
    # The saga when it had come to rest.
    outcome: Json | None = None
    _call_counts: dict[str, int] = field(default_factory=dict)

    @property
    def path(self) -> str:
        return f"/sagas/{self.transfer.name}"

    @property
    def signal(self) -> Signal:
        assert self.transfer.signal
        return self.transfer.signal

    def note(self, text: str) -> None:
        self.history.note(self.transfer.name, text)

    def require(self, holds: object, invariant: str, detail: object) -> None:
        self.history.require(holds, self.transfer.name, invariant, str(detail))

    def guarded(self, action: Callable[[], None]) -> None:
        """Runs the body of a thread, whose exception would otherwise not fail the seed."""
        try:
            action()
        except Exception:
            self.require(False, "every request gets a valid response", traceback.format_exc(limit=-2))

    def sleep_until(self, after_s: float) -> None:
        time.sleep(max(0, self.started + after_s - time.monotonic()))

    def next_fault(self, action: str) -> Fault | None:
        count = self._call_counts.get(action, 0)
        self._call_counts[action] = count + 1
        faults = self.transfer.faults.get(action, [])
        return faults[count] if count < len(faults) else None

    def is_frozen(self, account: str) -> bool:
        role = self.transfer.frozen
        return role is not None and account == self.transfer.account(role) and time.monotonic() < self.started + self.transfer.thaws_after_s


def statuses(saga: Json) -> tuple[str, str | None]:
    return saga["status"], saga["compensation_status"]


def is_at_rest(saga: Json) -> bool:
    """Returns whether the engine will do nothing more for the saga by itself."""
    return not saga["is_running"] and saga["recovers_ms"] is None


def describe(saga: Json) -> str:
    steps = [f"{step['state']} {step['status']}" for step in saga["history"]]
    flags = [name for name in ("is_running", "stuck", "is_archived", "lacks_history") if saga.get(name)]
    return f"{statuses(saga)} {flags}, started at {saga['started_ms']}: {', '.join(steps)}"
