"""Reads what the nodes report about their backups, as docs/reference/backup.md describes it."""

from collections.abc import Sequence
from typing import NamedTuple

from testkit import TIMEOUT_S

from ..history import log, now_s
from ..invariants import Invariant, expect, require, succeeds
from ..node import Node, has_setting
from ..point_in_time import UPLOAD_AGE_ERROR_S, UPLOAD_AGE_METRIC
from .destinations import Destination, Directory
from .drill import VERIFY_INTERVAL_S, VERIFY_SETTING

VERIFIED_AGE_METRIC = "diwan_backup_verified_age_seconds"
VERIFICATION_FAILING_METRIC = "diwan_backup_verification_failing"


class Claim(NamedTuple):
    """The statement of a good status that a directory has all writes before a time."""

    directory: Directory
    until_s: float


def expect_claim(nodes: Sequence[Node], destination: Destination) -> Claim:
    """Waits until the status is good on all nodes, and calls the moment of this call restorable."""
    started_s = now_s()

    def read_claim() -> Claim:
        directory = _read_directory(nodes[0], destination)
        until_s = min(_read_moment_s(node, UPLOAD_AGE_METRIC) for node in nodes)
        if until_s <= started_s:
            raise OSError(f"the uploads reach {until_s:.1f} s")

        for node in nodes:
            # The age of the uploads also exists before the first backup.
            node.metric("diwan_backup_age_seconds")
            node.run("status", "--check", "--admin", node.admin)
        if (others := {_read_directory(node, destination) for node in nodes}) != {directory}:
            raise OSError(f"the status names the directories {directory} and {list(map(str, others))}")
        return Claim(directory, until_s)

    claim = expect(Invariant.DESTINATION, f"the status is good, and the uploads reach {started_s:.1f} s", read_claim)
    log(f"the status calls {claim.until_s:.1f} s restorable from {claim.directory}")
    return claim


def expect_uploaded(node: Node) -> None:
    """Waits until the moment of this call has been uploaded, whatever other problems the status reports."""
    started_s = now_s()
    expect(Invariant.DESTINATION, f"the uploads reach {started_s:.1f} s", lambda: _read_moment_s(node, UPLOAD_AGE_METRIC) > started_s)


def expect_verified(nodes: Sequence[Node]) -> None:
    """Waits until a moment after this call has been verified. A release without verification promises no delay."""
    if not has_setting(nodes[0].binary, VERIFY_SETTING):
        return
    started_s = now_s()

    def is_verified() -> bool:
        _require_failure_reported(nodes[0])
        return all(_read_moment_s(node, VERIFIED_AGE_METRIC) > started_s and not node.metric(VERIFICATION_FAILING_METRIC) for node in nodes)

    # A verification that has just started may miss the damage, or reach a moment within the metric's error.
    expect(Invariant.DESTINATION, f"a moment after {started_s:.1f} s is verified", is_verified, timeout_s=2 * VERIFY_INTERVAL_S + TIMEOUT_S)


def _require_failure_reported(node: Node) -> None:
    if node.metric(VERIFICATION_FAILING_METRIC):
        is_good = succeeds(lambda: node.run("status", "--check"))
        is_hidden = is_good and node.metric(VERIFICATION_FAILING_METRIC)
        require(Invariant.STATUS, not is_hidden, f"`status --check` succeeds on {node} after a failed verification")


def _read_moment_s(node: Node, age_metric: str) -> float:
    return now_s() - node.metric(age_metric) - UPLOAD_AGE_ERROR_S


def _read_directory(node: Node, destination: Destination) -> Directory:
    status = node.get("/cluster")
    if not has_setting(node.binary, VERIFY_SETTING):
        # The documentation of 0.3.0 names the directory by the cluster's ID.
        return Directory(destination, status["cluster_id"])

    location = status.get("backup_directory")
    if not location:
        raise OSError(f"{node} names no backup directory")

    parent, _, name = location.rpartition("/")
    require(Invariant.STATUS, parent == destination.location, f"{node} names {location}, which is not in {destination.location}")
    return Directory(destination, name)
