"""Restores the moments that the status calls restorable, and compares them with the history."""

import contextlib
import time
from collections.abc import Iterator

from .. import checks
from ..history import log, now_s
from ..invariants import Invariant, Violation, expect_success, require
from ..node import Node
from ..point_in_time import CLOCK_TOLERANCE_S, SHORTFALL_S_MAX
from ..workloads.workload import Workload
from . import commands, status
from .destinations import Directory
from .drill import CLONE_WORKLOAD, Drill

# Two commands that read the same files report the same millisecond, which the history's clock converts twice.
SAME_MOMENT_S = 0.02


def expect_claim(drill: Drill) -> status.Claim:
    return status.expect_claim(drill.cluster.members, drill.cluster.destination)


def judge_latest(drill: Drill) -> Directory:
    """Restores `latest` as soon as the status is good. Returns the directory in use."""
    claim = expect_claim(drill)
    with restored(drill, claim.directory, None) as (copy, reached_s):
        compare_with_history(drill, copy, max(claim.until_s, reached_s))
    return claim.directory


def judge_time(drill: Drill, directory: Directory) -> None:
    """Restores a moment between two writes. The status must already be good."""
    checks.expect_progress(drill)
    target_s = now_s()
    time.sleep(CLOCK_TOLERANCE_S)
    checks.expect_progress(drill)

    claim = expect_claim(drill)
    require(Invariant.STATUS, claim.directory == directory, f"the directory has changed from {directory} to {claim.directory} without a cause")

    with restored(drill, directory, target_s) as (copy, reached_s):
        is_close = target_s - SHORTFALL_S_MAX <= reached_s <= target_s + CLOCK_TOLERANCE_S
        require(Invariant.RESTORE, is_close, f"the restore to {target_s:.1f} s reports {reached_s:.1f} s")
        compare_with_history(drill, copy, reached_s)
        require_no_writes_since(drill, copy, target_s + CLOCK_TOLERANCE_S)

        if commands.can_inspect(drill.binary):
            with _reporting_as_violation():
                _inspect(drill, copy, directory, target_s, reached_s)


def judge_verification(drill: Drill, directory: Directory) -> None:
    """Requires that `backup --verify` succeeds exactly if the restore does. No node may write to the directory."""
    cluster = drill.cluster
    copy = cluster.create_copy()

    restored_s = verified_s = None
    with contextlib.suppress(OSError):
        restored_s = commands.restore(cluster, copy, directory, None)

    if commands.can_inspect(drill.binary):
        with contextlib.suppress(OSError):
            verified_s = commands.verify(cluster, copy, directory, None)
        is_same = restored_s == verified_s if restored_s is None or verified_s is None else abs(restored_s - verified_s) < SAME_MOMENT_S
        require(Invariant.BACKUP, is_same, f"the restore of {directory} has reached {restored_s}, but its verification {verified_s}")

    if restored_s is not None:
        with _reporting_as_violation():
            copy.spawn().expect_ready()
        compare_with_history(drill, copy, restored_s)
        cluster.discard(copy)


@contextlib.contextmanager
def restored(drill: Drill, directory: Directory, until_s: float | None) -> Iterator[tuple[Node, float]]:
    """Runs a restored copy during the block. Yields it with the moment that the restore has reported."""
    copy = drill.cluster.create_copy()
    with _reporting_as_violation():
        reached_s = commands.restore(drill.cluster, copy, directory, until_s)
        log(f"the restore has reached {reached_s:.1f} s")
        copy.spawn().expect_ready()

    yield copy, reached_s
    drill.cluster.discard(copy)


def compare_with_history(drill: Drill, copy: Node, until_s: float) -> None:
    """Requires that a copy has the cluster's writes before `until_s`, and no write that the cluster does not have."""
    history = drill.cluster.history
    with _reporting_as_violation():
        for workload in drill.workloads:
            workload.verify_stored(copy, until_s)
        if history.attempted(drill.large_messages.name):
            drill.large_messages.verify_stored(copy, until_s)

        foreign = [key for key in history.attempted(CLONE_WORKLOAD) if drill.cluster.nacos.read(copy.ip, key) is not None]
        require(Invariant.RESTORE, not foreign, f"{copy} has the writes of a clone: {foreign}")

    # Only the running cluster knows which writes of a period of loss are part of its history.
    if not history.loss_periods:
        return
    for workload in drill.workloads:
        copied = _list_writes(workload, copy, 0)
        live = _list_writes(workload, drill.cluster.members[0], 0)
        require(Invariant.RESTORE, copied <= live, f"{copy} has {workload.name} that were undone: {sorted(copied - live)}")

        writes = history.attempted(workload.name)
        missing = sorted(key for key in live - copied if writes[key].acknowledged_s < until_s)
        require(Invariant.RESTORE, not missing, f"{copy} lacks {workload.name} that the cluster has: {missing}")


def require_no_writes_since(drill: Drill, copy: Node, since_s: float) -> None:
    for workload in drill.workloads:
        later = sorted(_list_writes(workload, copy, since_s))
        require(Invariant.RESTORE, not later, f"{copy} has {workload.name} that started after {since_s:.1f} s: {later}")


def _list_writes(workload: Workload, node: Node, since_s: float) -> set[str]:
    return expect_success(Invariant.AVAILABILITY, f"{node} returns its {workload.name}", lambda: workload.list_later_writes(node, since_s))


def _inspect(drill: Drill, host: Node, directory: Directory, target_s: float, reached_s: float) -> None:
    """Requires that `backup --verify` and `backup --list` agree with a restore that has succeeded."""
    cluster = drill.cluster
    verified_s = commands.verify(cluster, host, directory, target_s)
    require(Invariant.RESTORE, abs(verified_s - reached_s) < SAME_MOMENT_S, f"the restore reports {reached_s} s, and its verification {verified_s} s")

    periods = commands.list_periods(cluster, host, directory.destination).get(directory.location, [])
    is_listed = any(start_s <= target_s <= end_s for start_s, end_s in periods)
    require(Invariant.RESTORE, is_listed, f"`backup --list` does not have {target_s:.1f} s in the periods of {directory}: {periods}")

    if not drill.has_damage:
        for start_s, end_s in periods:
            if end_s - start_s > 2 * SAME_MOMENT_S:
                commands.verify(cluster, host, directory, (start_s + end_s) / 2)


@contextlib.contextmanager
def _reporting_as_violation() -> Iterator[None]:
    try:
        yield
    except Violation as violation:
        raise Violation(Invariant.RESTORE, violation.detail) from violation
    except OSError as error:
        raise Violation(Invariant.RESTORE, str(error)) from error
