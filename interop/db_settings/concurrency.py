"""Checks of locks, pools and cancellation. They order their clients by what the servers execute, not by delays."""

from concurrent.futures import FIRST_COMPLETED, wait

from db_operations.bank import TOTAL, Bank
from testkit import eventually, eventually_equal, http_request

from .diagnostics import status_warnings
from .servers import LOCK_TIMEOUT_S, Rows
from .session import Session
from .settings import ROLLBACK_ON_TIMEOUT
from .trial import Trial

LOCK_WAIT_TIMEOUT = 1205
DEADLOCK = 1213
INTERRUPTED = 1317

# Statements that need a dedicated connection, and those that end the need.
PINS = [
    (["SELECT GET_LOCK('job {n}', 0)"], ["SELECT RELEASE_LOCK('job {n}')"]),
    (["DO GET_LOCK('job {n}', 0)", "DO GET_LOCK('job {n}', 0)"], ["DO RELEASE_LOCK('job {n}')", "DO RELEASE_LOCK('job {n}')"]),
    (["select get_lock('job {n}', 10) as granted"], ["SELECT RELEASE_ALL_LOCKS()"]),
    (["CREATE TEMPORARY TABLE scratch (id INT PRIMARY KEY)"], ["DROP TEMPORARY TABLE scratch"]),
    (["CALL count_notes()"], []),
]


def add(key: int, amount: int = 1) -> str:
    return f"UPDATE item SET n = n + {amount} WHERE id = {key}"


def wait_until_executing(trial: Trial, key: int, marker: str) -> None:
    eventually(f"a server executes {marker}", lambda: trial.deployment.shards[key % 2].is_executing(marker))


def retry_after_lock_timeout(trial: Trial) -> None:
    """Error 1205 undoes either the statement or the whole transaction, and the client can retry what it has undone."""
    key = trial.random.choice([2, 3])
    start = trial.random.choice(["BEGIN", "SET autocommit=0"])
    sessions = [trial.plain_session(), trial.session()]
    holders = [trial.lock_items(trial.deployment.plain, key), trial.lock_items(trial.deployment.shards[key % 2], key)]

    attempts = [session.start("SET innodb_lock_wait_timeout = 1", start, add(0), add(1), add(key)) for session in sessions]
    trial.expect("the errors of the blocked write", [attempt.result() for attempt in attempts], [LOCK_WAIT_TIMEOUT] * 2)
    for holder in holders:
        holder("ROLLBACK")

    # If the shards disagree about what a timeout undoes, the proxy may end the session. Nothing may be stored then.
    if ROLLBACK_ON_TIMEOUT in trial.draw.differences and sessions[1].attempt("DO 0"):
        trial.expect("a retry in the ended session fails", sessions[1].attempt(add(key), "COMMIT") != 0, True)
        trial.expect("stored rows", trial.changed_items(), [])
        return

    plain_kept, kept = [[session.value(f"SELECT n FROM item WHERE id = {row}") for row in (0, 1)] for session in sessions]
    trial.expect("the earlier write on the second shard, compared with the first", kept[1], kept[0])
    if ROLLBACK_ON_TIMEOUT not in trial.draw.differences:
        trial.expect("the earlier writes, compared with one database", kept, plain_kept)

    undone = [] if kept[0] else [start, add(0), add(1)]
    trial.expect("the error of the retry", sessions[1].attempt(*undone, add(key), "COMMIT"), 0)
    trial.expect("stored rows", trial.changed_items(), [(0, 1), (1, 1), (key, 1)])


def deadlock_across_shards(trial: Trial) -> None:
    """One side of a deadlock gets error 1213 and is rolled back, and the other one commits."""
    proxy = trial.random.choice(trial.deployment.proxies)
    sessions = [trial.session(proxy), trial.session(proxy)]

    def is_undetectable() -> bool:
        # A proxy that cannot read the lock waits must report that. The lock timeout then ends the deadlock.
        return trial.draw.hides_lock_waits and "performance_schema" in status_warnings(proxy)

    for key, session in enumerate(sessions):
        if is_undetectable():
            session("SET innodb_lock_wait_timeout = 1")
        session("BEGIN", add(key, key + 1))

    attempts = [session.start(add(1 - key, key + 1), "COMMIT") for key, session in enumerate(sessions)]
    errors = [attempt.result() for attempt in attempts]
    if is_undetectable():
        trial.expect("errors other than timeouts and deadlocks", set(errors) - {0, LOCK_WAIT_TIMEOUT, DEADLOCK}, set())
    else:
        trial.expect(f"the errors, with a lock timeout of {LOCK_TIMEOUT_S} s", sorted(errors), [0, DEADLOCK])

    amount = sum(key + 1 for key, error in enumerate(errors) if not error)
    trial.expect("stored rows", trial.changed_items(), [(0, amount), (1, amount)] if amount else [])


def lock_then_insert(trial: Trial) -> None:
    """The next owner of a row lock sees what the previous owner has inserted on another shard."""
    lock = trial.random.choice([0, 1])
    claim = 101 - lock
    take_lock = f"SELECT n AS coupon FROM item WHERE id = {lock} FOR UPDATE"
    first = trial.session()
    second = trial.session()

    first("BEGIN", take_lock, f"INSERT INTO item (id, n) VALUES ({claim}, 1)")
    waiting = second.start("BEGIN", take_lock)
    wait_until_executing(trial, lock, "coupon")

    relay = trial.deployment.shards[claim % 2].relay
    relay.commit_delay_s = 0.3
    try:
        committed = first.start("COMMIT")
        trial.expect("the error of the second lock", waiting.result(), 0)
        trial.expect("the claims that the second owner sees", second.value(f"SELECT COUNT(*) FROM item WHERE id = {claim}"), 1)
        trial.expect("the error of COMMIT", committed.result(), 0)
    finally:
        relay.commit_delay_s = 0


def skip_locked(trial: Trial) -> None:
    """Workers that poll a queue get the same tasks as on one database."""
    poll = "SELECT id FROM item WHERE id >= 0 ORDER BY id LIMIT 5 FOR UPDATE SKIP LOCKED"
    taken = []
    for connect in (trial.plain_session, trial.session):
        taken.append([connect()("BEGIN", poll) for _ in range(3)])
    trial.expect("the tasks of three workers", taken[1], taken[0])


def query_timeout(trial: Trial) -> None:
    """KILL QUERY on a new connection through the balancer cancels the right statement, and no other."""
    sessions = [trial.session() for _ in range(4)]
    trial.expect("distinct session IDs", len({session.id for session in sessions}), len(sessions))

    # Consecutive connections reach different proxies.
    victim, bystander = sessions[:2]
    for round_number in range(2):
        holders = [trial.lock_items(shard, key) for key, shard in enumerate(trial.deployment.shards)]
        cancelled = victim.start(add(0, 7001))
        unaffected = bystander.start(add(1, 7002))
        wait_until_executing(trial, 0, "7001")
        wait_until_executing(trial, 1, "7002")

        error = trial.session().attempt(f"KILL QUERY {victim.id}")
        trial.expect("the error of KILL QUERY", error, 0)
        if not error:
            wait([cancelled, unaffected], return_when=FIRST_COMPLETED)
        for holder in holders:
            holder("ROLLBACK")
        trial.expect("the errors of the target and of another session", [cancelled.result(), unaffected.result()], [INTERRUPTED, 0])
        trial.expect("stored rows", trial.changed_items(), [(1, 7002 * (round_number + 1))])
        if trial.wrong:
            return


def session_id_per_proxy(trial: Trial) -> None:
    """Sessions of different proxies have different IDs, and KILL through one proxy closes a session of the other."""
    first, second = [[trial.session(proxy) for _ in range(4)] for proxy in trial.deployment.proxies]
    trial.expect("IDs that both proxies use", {session.id for session in first} & {session.id for session in second}, set())
    trial.expect("CONNECTION_ID()", first[0].value("SELECT CONNECTION_ID()"), first[0].id)

    first[0]("BEGIN", add(0), add(1))
    trial.expect("the error of KILL", second[-1].attempt(f"KILL {first[0].id}"), 0)
    trial.expect("COMMIT fails after KILL", first[0].attempt("COMMIT") != 0, True)
    trial.expect("errors of the other sessions", [session.attempt("DO 1") for session in first[1:] + second], [0] * 7)
    trial.expect("stored rows", trial.changed_items(), [])


def pinned_connections(trial: Trial) -> None:
    """Sessions with locks or temporary tables leave the pool to others, and return their connections afterwards."""
    proxy, other_proxy = trial.random.sample(trial.deployment.proxies, 2)
    pins = [(trial.session(proxy), *trial.random.choice(PINS)) for _ in range(trial.draw.pool_size)]
    for number, (session, acquire, _) in enumerate(pins):
        session(*(sql.format(n=number) for sql in acquire))
    trial.expect("the error of another session's write", trial.session(proxy).attempt(add(0)), 0)

    rival = trial.session(other_proxy)
    for number, (session, acquire, release) in enumerate(pins):
        is_free = f"SELECT IS_FREE_LOCK('job {number}')"
        for sql in release:
            trial.expect(f"{is_free} before {sql}", rival.value(is_free), int("job" not in acquire[0]))
            session(sql.format(n=number))
        trial.expect(f"{is_free} at the end", rival.value(is_free), 1)

    observer = trial.session(proxy)
    released = {session.id for session, _, release in pins if release}
    trial.expect("sessions that are still pinned", [row for row in observer("SHOW SESSIONS") if int(row[0]) in released and row[-1]], [])


def full_pools(trial: Trial) -> None:
    """Transactions that fill both pools can each continue on the other shard."""
    proxy = trial.random.choice(trial.deployment.proxies)
    sessions = [trial.session(proxy) for _ in range(2 * trial.draw.pool_size)]
    for key, session in enumerate(sessions):
        session("BEGIN", add(key))

    attempts = [session.start(add(key + 11), "COMMIT") for key, session in enumerate(sessions)]
    trial.expect("the errors", [attempt.result() for attempt in attempts], [0] * len(sessions))
    trial.expect("the number of changed rows", len(trial.changed_items()), 2 * len(sessions))


def readiness(trial: Trial) -> None:
    """A proxy is not ready while a pool is stalled, and is ready again afterwards."""
    if trial.random.random() > 0.3:
        return

    proxy = trial.random.choice(trial.deployment.proxies)
    waiter, *holders = [trial.session(proxy) for _ in range(1 + trial.draw.pool_size)]
    for number, holder in enumerate(holders):
        holder("BEGIN", add(2 * number))

    def status() -> int:
        return http_request(proxy.admin, "GET", "/readyz")[0]

    waiting = waiter.start(add(20))
    trial.expect("/readyz during the stall", eventually("the stall is noticed", status, lambda it: it == 503 or waiting.done()), 503)
    for holder in holders:
        holder("COMMIT")
    trial.expect("the error of the waiting write", waiting.result(), 0)
    eventually_equal("/readyz after the stall", status, 200)


class ConfiguredBank(Bank):
    """The transfers of the operations test, whose stored rows are read regardless of the servers' settings."""

    def stored_rows(self, sql: str) -> Rows:
        return self.deployment.stored(sql)

    def read_snapshot(self, proxy: object, client: Session) -> None:
        # Only XA transactions are atomic for a snapshot.
        if self.deployment.draw.transaction_type == "XA":
            super().read_snapshot(proxy, client)
        else:
            self.snapshot_totals.append(TOTAL)
            self.stopped.wait()


def transfers(trial: Trial) -> None:
    """Concurrent transfers through both proxies are stored completely, or not at all."""
    with ConfiguredBank(trial.deployment, trial.random.random(), delay_s=0.01) as bank:
        bank.wait_for_progress()
        eventually("a snapshot is read", lambda: bank.snapshot_totals)
    bank.verify()
