"""The failures from which a seed draws. Each ends with all processes running."""

import contextlib
import signal
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import pymysql  # type: ignore[import-untyped]
from testkit import TIMEOUT_SCALE, eventually, poll

from ..deployment import Proxy, paused
from ..servers import Shard
from .layouts import DataNode, Side
from .move import FULL_RATE, PATIENT_DEADLINE, SLOW_RATE, Move, Status
from .tables import ACCOUNT, IDLE_OWNER, MARKER, SPECIMEN, TABLE_BY_NAME, WORD, Table
from .workload import Outcome, Session, Statement

# The stages of a move, in their order. In `verify`, `switch` and `revert`, that command is running.
STAGES = ["copy", "follow", "verify", "switch", "switched", "revert", "reverted"]
IDLE_STAGES = ["follow", "switched", "reverted"]
EXCHANGES = ["switch", "revert"]
TAKEOVER_S = 30 * TIMEOUT_SCALE
SHORT_DEADLINE_S = 2


# Failures of processes. They receive the proxy that runs the move.


def kill_mover(move: Move, mover: Proxy) -> None:
    mover.kill()
    mover.start()


def lose_mover(move: Move, mover: Proxy) -> None:
    """Restarts the proxy only after the other has taken over, and serves clients."""
    other = move.other_proxy(mover)
    mover.kill()
    eventually("the other proxy takes over", lambda: move.runs_move(other), timeout_s=TAKEOVER_S, interval_s=0.3)
    move.workload.wait_for_progress(other)
    mover.start()


def kill_other(move: Move, mover: Proxy) -> None:
    kill_mover(move, move.other_proxy(mover))


def pause_mover(move: Move, mover: Proxy) -> None:
    # The longest pause outlasts the proxy's leases.
    with paused(mover):
        time.sleep(move.random.choice([1, 4, 17]))


def pause_other(move: Move, mover: Proxy) -> None:
    pause_mover(move, move.other_proxy(mover))


def kill_node(move: Move, _mover: Proxy) -> None:
    move.node.kill()
    time.sleep(move.random.choice([0, 0, 7]))
    move.node.start()


def switch_over(pair: Shard) -> None:
    pair.primary.root()("SET GLOBAL read_only = ON")
    pair.primary.disconnect_proxies()
    pair.synchronise()
    pair.promote()
    pair.replica.follow(pair.primary)


def fail_over(move: Move, pair: Shard) -> None:
    pair.enable_semi_sync()
    pair.primary.send_signal(signal.SIGKILL)
    pair.replica.wait_until_applied(pair.replica.received_position())
    pair.promote()
    move.workload.wait_for_progress()
    pair.rebuild_replica()


def draw_pair(move: Move, side: Side) -> Shard:
    return move.random.choice(side.sources).servers


def source_switchover(move: Move, _mover: Proxy) -> None:
    switch_over(draw_pair(move, move.active))


def target_switchover(move: Move, _mover: Proxy) -> None:
    switch_over(draw_pair(move, move.inactive))


def source_failover(move: Move, _mover: Proxy) -> None:
    fail_over(move, draw_pair(move, move.active))


def target_failover(move: Move, _mover: Proxy) -> None:
    fail_over(move, draw_pair(move, move.inactive))


# Events on the servers.


def write_directly(move: Move) -> Session:
    """Starts a transaction on the first primary that changes an idle account, and deletes an idle marker."""
    session = Session(move.workload.history, move.active.sources[0].client("app"))
    session.begin()
    # A multiple of each number of shards is in the first shard.
    key = 12 * next(move.idle_keys)
    for table, change in ((ACCOUNT, "UPDATE {} SET balance = balance + 1"), (MARKER, "DELETE FROM {}")):
        sql = f"{change} WHERE id = {key}"
        changed_rows = session.client.connection.query(sql.format(move.active.nodes(table)[0].table))
        session.transaction.statements.append(Statement(sql.format(table.name), changed_rows))
    return session


def purge_binlog(move: Move) -> None:
    """Deletes the only record of a change while no proxy is running."""
    move.note_failure()
    pair = move.active.sources[0].servers
    for proxy in move.proxies:
        proxy.stop()
    pair.primary.disconnect_proxies()
    write_directly(move).commit()

    root = pair.primary.root()
    root("FLUSH BINARY LOGS")
    last = root("SHOW BINARY LOGS")[-1][0]
    pair.synchronise()
    eventually("the logs are purged", lambda: root(f"PURGE BINARY LOGS TO '{last}'", "SHOW BINARY LOGS")[0][0] == last)

    for proxy in move.proxies:
        proxy.spawn()
    for proxy in move.proxies:
        proxy.wait_until_ready()


def parked_nodes(move: Move, table: Table) -> list[DataNode]:
    return [move.layout.parked(move.inactive, table, node) for node in move.inactive.nodes(table)]


def direct_ddl(move: Move) -> None:
    table = TABLE_BY_NAME[WORD.name]
    change = f"ADD added_{next(move.idle_keys)} INT DEFAULT 7 FIRST"
    move.proxies[0].client().error(f"ALTER TABLE {table.name} {change}")

    move.note_failure()
    for node in move.active.nodes(table):
        node.source.client("app")(f"ALTER TABLE {node.table} {change}")
    move.judge.client()(f"ALTER TABLE {table.name} {change}")
    move.wait_for_phase("stopped")
    move.require_refusal("after DDL", move.exchange_verb)

    for node in parked_nodes(move, table):
        node.source.client("app")(f"ALTER TABLE {node.table} {change}")
    move.set_rate(FULL_RATE, "--copy-again")


def lagging_replica(move: Move) -> None:
    replica = draw_pair(move, move.inactive).replica
    blocker = replica.root()
    with blocker.connection:
        blocker("FLUSH TABLES WITH READ LOCK")
        eventually("the replica lags", lambda: replica.lag_s() >= 4)
        move.set_rate(SLOW_RATE, "--copy-again")

        def has_yielded(status: Status) -> bool:
            return bool(status.get("yields_to")) and status["phase"] == "copying" and status["rows_done"] == 0

        eventually("the new copy yields", move.status, has_yielded, interval_s=0.2)
        time.sleep(1.5)
        assert has_yielded(status := move.status()), f"WRONG: the copy has continued: {status}"


def damage_copy(move: Move, node: DataNode, sql: str) -> None:
    if move.is_recovering:
        move.verify()
    move.wait_for_phase("following")
    assert node.source.client().connection.query(sql.format(node.table)) == 1, f"WRONG: {node} lacks the row for {sql}"

    result = move.run("verify")
    assert result.code == 1 and result.json().get("differences"), f"WRONG: verify has not noticed {sql} in {node}: {result}"
    move.require_refusal("after a difference", move.exchange_verb)
    move.verify()


def corrupt_copy(move: Move) -> None:
    # The first three changes are invisible to a comparison of the text, or with the collation.
    change = move.random.choice(
        ["a_float = 1.0000002e0", "a_varchar = ' '", "a_latin1 = UPPER(a_latin1)", "a_precise_time = '-838:59:58.999999'", "an_invisible = NULL"]
    )
    node = parked_nodes(move, TABLE_BY_NAME[SPECIMEN.name])[0]
    damage_copy(move, node, f"UPDATE {{}} SET {change} WHERE id = 0 AND slot = -128 AND owner = {IDLE_OWNER}")


def missing_copy(move: Move) -> None:
    damage_copy(move, parked_nodes(move, MARKER)[0], "DELETE FROM {} WHERE id = 996")


def extra_copy(move: Move) -> None:
    damage_copy(move, parked_nodes(move, MARKER)[0], "INSERT INTO {} VALUES (1200000000)")


def misplaced_copy(move: Move) -> None:
    """Adds a second copy of a row to another shard, if the side has several."""
    if move.inactive.shard_count == 1:
        return extra_copy(move)
    damage_copy(move, parked_nodes(move, MARKER)[1], "INSERT INTO {} VALUES (996)")


# Clients during a switch or revert.


def write_through_proxy(move: Move) -> Session:
    session = Session(move.workload.history, move.random.choice(move.proxies).client())
    session.begin()
    key = 12 * next(move.idle_keys)
    session.execute(*(f"UPDATE account SET balance = balance + 1 WHERE id = {account}" for account in (key, key + 1)))
    session.mark()
    return session


def outlast_deadline(start: Callable[[Move], Session], move: Move) -> None:
    """The transaction makes the command fail, and can still commit."""
    session = start(move)
    with contextlib.nullcontext() if move.is_recovering else move.workload.expecting_no_errors("a switch that misses its deadline"):
        move.require_refusal("during a transaction", move.exchange_verb, "--deadline", f"{SHORT_DEADLINE_S}s")
    move.expect_active(move.active)
    session.commit()


def commit_in_time(start: Callable[[Move], Session], move: Move) -> None:
    """The command waits for the transaction, whose changes must reach the other side."""
    session = start(move)
    command = move.spawn(move.exchange_verb, "--deadline", PATIENT_DEADLINE)
    poll(command.is_running, lambda is_running: not is_running, timeout_s=SHORT_DEADLINE_S)
    session.commit()

    result = command.wait()
    assert result.code == 0 or move.is_recovering, f"WRONG: {move.exchange_verb} has failed with {result}"
    move.accept_outcome(result)


def killed_transaction(move: Move) -> None:
    session = write_through_proxy(move)
    result = move.run(move.exchange_verb, "--deadline", "8s", "--kill")
    assert result.code == 0 or move.is_recovering, f"WRONG: {move.exchange_verb} --kill has failed with {result}"

    with contextlib.suppress(pymysql.Error):
        session.commit()
    if result.code == 0:
        assert session.transaction.outcome is not Outcome.COMMITTED, "WRONG: a transaction has survived --kill"
        session.transaction.outcome = Outcome.ROLLED_BACK
    move.accept_outcome(result)


def stale_proxy(move: Move) -> None:
    """A proxy that shares nothing with the others keeps the rules of the side that becomes inactive."""
    # It must not generate keys or prepare branches, so its statement has one shard and an explicit key.
    with Proxy(move.binary, move.directory, move.active.configuration(), None, "--pool") as proxy:
        client = proxy.client()
        update = "UPDATE account SET balance = balance + {} WHERE id = 0"
        client(update.format(0))
        move.exchange()
        client.error(update.format(1))


class Step(NamedTuple):
    stages: list[str]
    # The scenario calls either function: the first with the mover's proxy, and during the command of the stage.
    disturb: Callable[[Move, Proxy], None] | None = None
    act: Callable[[Move], None] | None = None
    changes_primary: bool = False


STEPS = {
    **{step.__name__: Step(STAGES, disturb=step) for step in (kill_mover, lose_mover, kill_other, pause_mover, pause_other, kill_node)},
    **{
        step.__name__: Step(STAGES, disturb=step, changes_primary=True)
        for step in (source_switchover, target_switchover, source_failover, target_failover)
    },
    **{step.__name__: Step(["copy", *IDLE_STAGES], act=step) for step in (purge_binlog, direct_ddl)},
    "lagging_replica": Step(["copy"], act=lagging_replica),
    **{step.__name__: Step(IDLE_STAGES, act=step) for step in (corrupt_copy, missing_copy, extra_copy, misplaced_copy)},
    "open_transaction": Step(EXCHANGES, act=partial(outlast_deadline, write_through_proxy)),
    "open_direct_transaction": Step(EXCHANGES, act=partial(outlast_deadline, write_directly)),
    "late_commit": Step(EXCHANGES, act=partial(commit_in_time, write_through_proxy)),
    "late_direct_commit": Step(EXCHANGES, act=partial(commit_in_time, write_directly)),
    "killed_transaction": Step(EXCHANGES, act=killed_transaction),
    "stale_proxy": Step(EXCHANGES, act=stale_proxy),
}
