"""The steps after which a second history exists: a reverted disk, a clone and a takeover."""

import contextlib
import subprocess
import threading
from pathlib import Path

from testkit import TIMEOUT_S

from .. import checks, membership, standbys
from ..history import log, now_s
from ..invariants import Invariant, expect_success, require
from ..node import Node, separated
from . import commands, judge, moves, status
from .drill import CLONE_WORKLOAD, Drill

CLONE_WRITES = 4


def revert_disks(drill: Drill) -> None:
    """Returns all nodes to a snapshot of their disks, after later writes have been uploaded."""
    cluster = drill.cluster
    snapshots = [node.disk / "snapshot" for node in cluster.members]

    with cluster.history.accepting_loss(now_s()):
        _copy_disks(drill, snapshots)
        uploaded_s = _upload_new_writes(drill)
        for node in cluster.members:
            node.crash()
    reverted_s = now_s()

    for node, snapshot in zip(cluster.members, snapshots, strict=True):
        node.erase_disk()
        snapshot.rename(node.data)
    _start(cluster.members)
    _judge_abandoned(drill, uploaded_s, reverted_s)


def take_over(drill: Drill) -> None:
    """Continues on a standby that lacks some writes, which the lost site has uploaded."""
    cluster = drill.cluster
    standby = cluster.create_node({})
    membership.add_standby(drill, standby)

    # `expect_current` reads the status from a member other than the victim.
    drill.victim = standby
    copied_s = standbys.expect_current(drill, [standby])
    with cluster.history.accepting_loss(copied_s), separated([standby], cluster.members):
        uploaded_s = _upload_new_writes(drill)
        for node in cluster.members:
            cluster.discard(node)
    lost_s = now_s()

    cluster.members, cluster.standbys = [standby], []
    membership.run_change(standby, "takeover", "--accept-loss")
    standby.expect_ready()
    _judge_abandoned(drill, uploaded_s, lost_s)


def run_clone(drill: Drill) -> None:
    """Runs a copy of all disks under the same names in another network, as the restore of a namespace does."""
    cluster = drill.cluster
    clones = _create_clones(drill)
    _copy_disks(drill, [clone.data for clone in clones])
    cloned_s = now_s()

    first_writer = drill.random.choice(["the original", "the clone", "either"])
    log(f"{first_writer} uploads first")
    if first_writer == "the original":
        _upload_new_writes(drill)
    if first_writer == "the clone":
        for node in cluster.members:
            node.crash()

    _start(clones)
    keys = _write_to_clone(drill, clones[0])
    if first_writer == "the clone":
        status.expect_claim(clones, cluster.destination)
        _start(cluster.members)
    _judge_clones(drill, clones, keys, cloned_s)


def run_racing_clone(drill: Drill) -> None:
    """Delays an upload of the original until a clone has continued the same chain. Neither could see the other's."""
    store = moves.use_bucket(drill).store
    member_ips = {node.ip for node in drill.cluster.members}
    is_delayed = threading.Event()
    has_clone_uploaded = threading.Event()

    def delay_original(client_ip: str) -> None:
        if client_ip in member_ips:
            is_delayed.set()
            has_clone_uploaded.wait()

    store.before_write = delay_original
    require(Invariant.DESTINATION, is_delayed.wait(TIMEOUT_S), "the cluster uploads nothing")

    clones = _create_clones(drill)
    _copy_disks(drill, [clone.data for clone in clones])
    cloned_s = now_s()

    _start(clones)
    keys = _write_to_clone(drill, clones[0])
    status.expect_uploaded(clones[0])
    has_clone_uploaded.set()
    _judge_clones(drill, clones, keys, cloned_s)


def _judge_clones(drill: Drill, clones: list[Node], keys: list[str], cloned_s: float) -> None:
    """Requires that each of the two running clusters restores its own history. `keys` were written to the clone."""
    cluster = drill.cluster
    checks.expect_progress(drill)
    directory = judge.judge_latest(drill)
    keys = keys + _write_to_clone(drill, clones[0])
    clone_directory = status.expect_claim(clones, cluster.destination).directory
    require(Invariant.RESTORE, clone_directory != directory, f"the cluster and its clone both name {directory}")

    with judge.restored(drill, clone_directory, None) as (copy, _):
        missing = [key for key in keys if cluster.nacos.read(copy.ip, key) is None]
        require(Invariant.RESTORE, not missing, f"{copy} from the clone's directory lacks the clone's writes {missing}")
        judge.require_no_writes_since(drill, copy, cloned_s)

    for clone in clones:
        cluster.discard(clone)


def _judge_abandoned(drill: Drill, uploaded_s: float, forked_s: float) -> None:
    """Requires a new directory, and that the previous one still reaches `uploaded_s` and has nothing of the new history."""
    abandoned = drill.directory
    checks.expect_progress(drill)
    directory = judge.judge_latest(drill)
    require(Invariant.RESTORE, directory != abandoned, f"the new history continues in {directory}")

    # After a takeover, `latest` is rejected for the directory of the lost site.
    periods = commands.list_periods(drill.cluster, drill.cluster.members[0], abandoned.destination).get(abandoned.location, [])
    end_s = max((end_s for _, end_s in periods), default=0)
    require(Invariant.RESTORE, end_s > uploaded_s, f"{abandoned} had the moment {uploaded_s:.1f} s, but now has the periods {periods}")

    with judge.restored(drill, abandoned, end_s - judge.SAME_MOMENT_S) as (copy, _):
        judge.require_no_writes_since(drill, copy, forked_s)


def _upload_new_writes(drill: Drill) -> float:
    """Returns a moment after new writes, when it has been uploaded."""
    checks.expect_progress(drill)
    written_s = now_s()
    status.expect_uploaded(drill.cluster.members[0])
    return written_s


def _copy_disks(drill: Drill, targets: list[Path]) -> None:
    """Copies the members' data of one instant, as a snapshot of their volumes does."""
    members = drill.cluster.members
    log(f"copying the disks of {members}")
    with contextlib.ExitStack() as pauses:
        for node in members:
            pauses.enter_context(node.paused())
        for node, target in zip(members, targets, strict=True):
            subprocess.run(["cp", "-a", "--sparse=always", node.data, target], check=True)


def _create_clones(drill: Drill) -> list[Node]:
    """Creates nodes with the members' settings, on one host on which the members' addresses are local."""
    clones: list[Node] = []
    for number, member in enumerate(drill.cluster.members, start=1):
        clone = drill.cluster.create_node({})
        clones.append(clone)
        clone.host = clones[0].host
        clone.host.add_local_address(member.ip)

        clone.zone = member.zone
        clone.admin = f"127.0.0.{number}:8790"
        clone.settings = member.settings | {"data": str(clone.data), "admin": clone.admin}
    return clones


def _write_to_clone(drill: Drill, clone: Node) -> list[str]:
    history = drill.cluster.history

    def write() -> str:
        key = f"clone-{len(history.attempted(CLONE_WORKLOAD))}"
        with history.record(CLONE_WORKLOAD, key, clone.ip):
            clone.call("PUT", f"/config/v1/items/public/DEFAULT_GROUP/{key}", {"content": key})
        return key

    return [expect_success(Invariant.AVAILABILITY, f"{clone} accepts a write", write) for _ in range(CLONE_WRITES)]


def _start(nodes: list[Node]) -> None:
    for node in nodes:
        node.spawn()
    for node in nodes:
        node.expect_ready()
