"""The events and violations of one seed."""

import time
from dataclasses import dataclass

# The subject of events that concern all transfers.
CLUSTER = "cluster"


@dataclass(frozen=True)
class Violation:
    subject: str
    invariant: str
    detail: str


class History:
    def __init__(self) -> None:
        self.violations: list[Violation] = []
        self._started = time.monotonic()
        self._events: list[tuple[float, str, str]] = []

    def note(self, subject: str, text: str) -> None:
        self._events.append((time.monotonic() - self._started, subject, " ".join(text.split())))

    def require(self, holds: object, subject: str, invariant: str, detail: str) -> None:
        """Records a violation once. The seed continues, so that it shows the consequences."""
        if not holds and not any((known.subject, known.invariant) == (subject, invariant) for known in self.violations):
            self.violations.append(Violation(subject, invariant, detail))
            self.note(subject, f"VIOLATED: {invariant}")

    def lines(self, subject: str) -> list[str]:
        """Returns the events of a transfer, of its rivals and of the cluster."""
        family = subject.partition("r")[0]
        events = [event for event in self._events if event[1] == CLUSTER or event[1].partition("r")[0] == family]
        return [f"{seconds:7.2f} s  {name}: {text[:500]}" for seconds, name, text in events]
