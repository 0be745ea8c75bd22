"""The entries that the participants have booked. They are the truth against which the sagas are judged."""

import threading
from collections import Counter
from dataclasses import dataclass

from tx_outcomes.history import History


@dataclass(frozen=True)
class Entry:
    action: str
    account: str
    cents: int


def transfer_of(account: str) -> str:
    return account.partition("-")[0]


class Books:
    """Checks the invariants that hold at every moment whenever an entry is added."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._lock = threading.RLock()
        self._entries: list[Entry] = []

    def add(self, entry: Entry) -> None:
        transfer = transfer_of(entry.account)
        with self._lock:
            is_repeated = any((known.action, known.account) == (entry.action, entry.account) for known in self._entries)
            self._entries.append(entry)
            changes = self.changes(transfer)

        self._history.note(transfer, f"booked: {entry.action} {entry.account} {entry.cents:+}")
        self._history.require(not is_repeated, transfer, "a transfer is booked at most once", f"a second {entry}")
        self._history.require(sum(changes.values()) <= 0, transfer, "credits never exceed debits", f"{changes} after {entry}")

    def changes(self, transfer: str) -> dict[str, int]:
        """Returns the net change of each account whose balance the transfer has changed."""
        totals: Counter[str] = Counter()
        with self._lock:
            for entry in self._entries:
                if transfer_of(entry.account) == transfer:
                    totals[entry.account] += entry.cents
        return {account: cents for account, cents in totals.items() if cents}
