"""The state of one transfer while it runs, which the application, the operator and the invariants share."""

import time
from dataclasses import dataclass, field

from .application import Instance, Response
from .books import Books
from .coordinator import Coordinator, Transaction
from .history import History
from .kills import Kills
from .plan import Transfer


@dataclass(frozen=True)
class Deployment:
    version: str
    coordinator: Coordinator
    instances: list[Instance]
    books: Books
    kills: Kills
    history: History


@dataclass
class Case:
    deployment: Deployment
    transfer: Transfer
    started: float = field(default_factory=time.monotonic)
    xid: str = ""
    completed_legs: int = 0
    # Whether the business method has returned, so that the client has tried to commit.
    wants_commit: bool = False
    # The result of the whole method, as the application's caller sees it.
    response: Response | None = None
    is_obstructed: bool = False
    was_stuck: bool = False
    # A command that reports an error may still have been applied if a node was killed.
    may_be_unlocked: bool = False
    may_be_overridden: bool = False
    may_be_forgotten: bool = False
    must_end_as_finished: bool = False
    # The status in the archive.
    outcome: str = "none"
    # Whether each leg was in its database when the transaction had ended.
    booked: list[bool] = field(default_factory=list)
    # The output of the operator's last command.
    output: str = ""
    _last_seen: str = ""

    @property
    def saw_kill(self) -> bool:
        return self.deployment.kills.any_since(self.started)

    def note(self, text: str) -> None:
        self.deployment.history.note(self.transfer.name, text)

    def require(self, holds: object, invariant: str, detail: object) -> None:
        self.deployment.history.require(holds, self.transfer.name, invariant, str(detail))

    def look(self) -> Transaction | None:
        """Returns the transaction if it is open, and notes each change in the history."""
        transaction = self.deployment.coordinator.get_open(self.xid)
        text = f"the transaction is {transaction or 'not open'}"
        if text != self._last_seen:
            self._last_seen = text
            self.note(text)
        return transaction

    def command(self, verb: str, **options: str | bool) -> bool:
        """Applies an operator's decision to the transaction, and returns whether it was accepted."""
        return self._post(verb, options) if self.transfer.uses_api else self._run(verb, options)

    def _run(self, verb: str, options: dict[str, str | bool]) -> bool:
        words = [f"--{name.replace('_', '-')}" + ("" if value is True else f"={value}") for name, value in options.items()]
        result = self.deployment.coordinator.run(verb, self.xid, *words)
        self.output = result.stdout + result.stderr
        self.note(f"diwan tx {' '.join([verb, 'XID', *words])}: exit {result.returncode}: {self.output}")
        self.require(result.returncode in (0, 1), "a command succeeds or is rejected", f"{verb} {words}: {result.stderr}")
        return result.returncode == 0

    def _post(self, verb: str, options: dict[str, str | bool]) -> bool:
        query = {name: "true" if value is True else str(value) for name, value in options.items()}
        status, body = self.deployment.coordinator.post(self.xid, verb, query)
        self.output = body
        self.note(f"POST {verb} {query}: status {status}: {body}")
        self.require(status in (200, 404, 409) or self.saw_kill, "a command succeeds or is rejected", f"{verb} {query}: {status} {body}")
        return status == 200
