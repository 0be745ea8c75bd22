"""Clients that change all tables through both proxies, and the history of their transactions."""

import contextlib
import itertools
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from random import Random
from typing import NamedTuple

import pymysql  # type: ignore[import-untyped]
from testkit import eventually

from ..deployment import Proxy
from ..servers import Client
from .layouts import SESSION
from .tables import MARKER, NOTE, OWNED_TABLES, SPECIMEN, TICKET, TRANSFER_ACCOUNTS, WRITERS, insert

DEADLOCK, LOCK_WAIT_TIMEOUT = 1213, 1205
# A little less than the servers' innodb_lock_wait_timeout.
LOCK_WAIT_S = 4.5


class Outcome(Enum):
    ROLLED_BACK = auto()
    UNKNOWN = auto()
    COMMITTED = auto()


class Statement(NamedTuple):
    sql: str
    changed_rows: int


@dataclass
class Transaction:
    marker: int
    statements: list[Statement] = field(default_factory=list)
    # The table and the value of each key that was generated for it.
    keys: list[tuple[str, int]] = field(default_factory=list)
    outcome: Outcome = Outcome.ROLLED_BACK

    def has_committed(self, stored_markers: set[int]) -> bool:
        return self.marker in stored_markers if self.outcome is Outcome.UNKNOWN else self.outcome is Outcome.COMMITTED


class History:
    def __init__(self) -> None:
        self.markers = itertools.count(len(MARKER.rows))
        self.started: list[Transaction] = []
        # A transaction is added while it holds all its locks, so this is a valid order of the commits.
        self.commit_order: list[Transaction] = []

    def start(self) -> Transaction:
        transaction = Transaction(next(self.markers))
        self.started.append(transaction)
        return transaction


class Session:
    """Records the transactions of one connection."""

    def __init__(self, history: History, client: Client) -> None:
        self.history = history
        self.client = client
        # Gap locks would make the owners of different rows wait for each other.
        client(*SESSION, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")

    def begin(self) -> None:
        self.transaction = self.history.start()
        self.client("BEGIN")

    def execute(self, *statements: str) -> None:
        for sql in statements:
            self.transaction.statements.append(Statement(sql, self.client.connection.query(sql)))

    def mark(self) -> None:
        self.execute(f"INSERT INTO marker VALUES ({self.transaction.marker})")

    def generate_keys(self, table: str, count: int) -> range:
        marker = str(self.transaction.marker)
        self.client.connection.query(insert(table, *[{"marker": marker}] * count))
        first = self.client.connection.insert_id()

        keys = range(first, first + count)
        self.transaction.keys += [(table, key) for key in keys]
        self.transaction.statements.append(Statement(insert(table, *({"id": str(key), "marker": marker} for key in keys)), count))
        return keys

    def commit(self, sql: str = "COMMIT") -> None:
        self.transaction.outcome = Outcome.UNKNOWN
        self.history.commit_order.append(self.transaction)
        try:
            self.client(sql)
        except pymysql.Error as error:
            if "rolled back:" in str(error):
                self.transaction.outcome = Outcome.ROLLED_BACK
            raise
        self.transaction.outcome = Outcome.COMMITTED

    def autocommit(self) -> None:
        """Inserts two markers, which are in different shards, without an explicit transaction."""
        self.transaction = self.history.start()
        sql = f"INSERT INTO marker VALUES ({self.transaction.marker}), ({next(self.history.markers)})"
        self.transaction.statements.append(Statement(sql, 2))
        self.commit(sql)


class Writer:
    def __init__(self, owner: int, proxy: Proxy, seed: int) -> None:
        self.owner = owner
        self.proxy = proxy
        self.random = Random(f"{seed} {owner}")
        self.commits = 0

    def transact(self, session: Session) -> None:
        if self.random.random() < 0.1:
            session.autocommit()
        else:
            session.begin()
            self.random.choice([self._transfer, self._change_rows, self._change_rows, self._generate_keys])(session)
            session.mark()
            if self.random.random() < 0.05:
                session.client("ROLLBACK")
                return
            session.commit()
        self.commits += 1

    def _transfer(self, session: Session) -> None:
        amount = self.random.randrange(1, 50)
        # The history depends on the order of the transfers. Locking in ascending order prevents deadlocks.
        history = f"history = (history * 31 + {session.transaction.marker}) % 1000000007"
        for account, change in zip(sorted(self.random.sample(TRANSFER_ACCOUNTS, 2)), (-amount, amount), strict=True):
            session.execute(f"UPDATE account SET balance = balance + {change}, {history} WHERE id = {account}")

    def _change_rows(self, session: Session) -> None:
        session.execute(*self.random.choice([SPECIMEN, *OWNED_TABLES]).draw_change(self.random, self.owner))

    def _generate_keys(self, session: Session) -> None:
        table = self.random.choice([TICKET, TICKET, NOTE]).name
        keys = session.generate_keys(table, self.random.choice([1, 1, 3]))
        # A generator that only looks at the stored rows would repeat this key.
        if self.random.random() < 0.6:
            session.execute(f"DELETE FROM {table} WHERE id = {keys[-1]}")


class Workload:
    def __init__(self, proxies: Sequence[Proxy], seed: int, delay_s: float) -> None:
        self.history = History()
        self.delay_s = delay_s
        self.writers = [Writer(owner, proxies[owner % len(proxies)], seed) for owner in range(WRITERS)]
        # The errors other than lock conflicts.
        self.errors: list[str] = []
        self._crashes: list[Exception] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        stopped = threading.Event()
        threads = [threading.Thread(target=self._write, args=(writer, stopped), daemon=True) for writer in self.writers]
        for thread in threads:
            thread.start()

        try:
            self.wait_for_progress()
            yield
        finally:
            stopped.set()
        for thread in threads:
            thread.join()
        if self._crashes:
            raise self._crashes[0]

    @contextlib.contextmanager
    def expecting_no_errors(self, action: str) -> Iterator[None]:
        before = len(self.errors)
        yield
        self.wait_for_progress()
        assert not self.errors[before:], f"WRONG: clients have received errors during {action}: {self.errors[before:][:5]}"

    def wait_for_progress(self, proxy: Proxy | None = None) -> None:
        """Waits until the writers of one proxy, or else all, have committed further transactions."""
        targets = {writer: writer.commits + 3 for writer in self.writers if proxy in (None, writer.proxy)}

        def read_progress() -> tuple[bool, list[str]]:
            return all(writer.commits >= target for writer, target in targets.items()), self.errors[-3:]

        eventually("all writers commit", read_progress, lambda progress: progress[0])

    def _write(self, writer: Writer, stopped: threading.Event) -> None:
        while not stopped.wait(0.1):
            started = time.monotonic()
            try:
                client = writer.proxy.client()
                with client.connection:
                    session = Session(self.history, client)
                    while not stopped.wait(self.delay_s):
                        started = time.monotonic()
                        writer.transact(session)
            except pymysql.Error as error:
                has_waited = time.monotonic() - started > LOCK_WAIT_S
                if not (error.args[0] == DEADLOCK or error.args[0] == LOCK_WAIT_TIMEOUT and has_waited):
                    self.errors.append(f"{writer.proxy.name}: {error}")
            except Exception as error:
                self._crashes.append(error)
                return
