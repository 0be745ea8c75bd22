"""The steps that interrupt backups, uploads or restores. None of them may look like another history or leave a gap."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

from testkit import TIMEOUT_S, poll

from .. import checks
from ..history import log, now_s
from ..invariants import Invariant, expect, require
from ..node import Node
from ..point_in_time import CLOCK_TOLERANCE_S
from . import judge, moves
from .destinations import BucketPrefix
from .drill import Drill, create_bucket_prefix
from .s3_store import S3Store
from .store_faults import Fault, Outage, StoreFaults

KILLS = 3
UNRELIABLE_S = 15
# This exceeds the few quick retries that S3 clients make by default.
OUTAGE_S_MIN = 4
OUTAGE_S_MAX = 12


def kill_leaders(drill: Drill) -> None:
    """Kills the uploading node when it has stored a file, before it can record that."""
    with _keeping_continuity(drill):
        for _ in range(KILLS):
            leaders = expect(Invariant.AVAILABILITY, "`system` has a leader", lambda: [node for node in drill.cluster.members if _is_leader(node)])
            _kill_after_write(drill, leaders[0])
            leaders[0].spawn().expect_ready()
            checks.expect_progress(drill)


def make_store_unreliable(drill: Drill) -> None:
    store = moves.use_bucket(drill).store
    with _keeping_continuity(drill), _failing_randomly(drill, store):
        time.sleep(UNRELIABLE_S)


def move_to_unreliable_store(drill: Drill) -> None:
    """Writes the first files of a directory, including its backup, while the store has random faults."""
    destination = create_bucket_prefix(drill.store)
    with _failing_randomly(drill, drill.store):
        drill.cluster.move_to(destination)
        time.sleep(UNRELIABLE_S)

    judge.expect_claim(drill)
    directories = {name.split("/")[0] for name in destination.names()}
    require(Invariant.STATUS, len(directories) == 1, f"the cluster took its own files for another history's: {directories}")


def throttle_restore(drill: Drill) -> None:
    store = moves.use_bucket(drill).store
    _inject(drill, store, StoreFaults(_is_operator(drill), _draw_outage(drill)))


def lock_objects(drill: Drill) -> None:
    """Requires a checksum of every write from now on, and moves to a new path so that a backup is written too."""
    store = moves.use_bucket(drill).store
    store.has_object_lock = True
    drill.cluster.move_to(create_bucket_prefix(store))


@contextlib.contextmanager
def _keeping_continuity(drill: Drill) -> Iterator[None]:
    """Requires that the uploads continue in the same directory, and that a moment within the block can be restored."""
    started_s = now_s()
    yield
    target_s = (started_s + now_s()) / 2

    directory = judge.expect_claim(drill).directory
    require(Invariant.STATUS, directory == drill.directory, f"the cluster took its own files in {drill.directory} for another history's")
    with judge.restored(drill, directory, target_s) as (copy, reached_s):
        judge.compare_with_history(drill, copy, reached_s)
        judge.require_no_writes_since(drill, copy, target_s + CLOCK_TOLERANCE_S)


@contextlib.contextmanager
def _failing_randomly(drill: Drill, store: S3Store) -> Iterator[None]:
    """Gives all clients of the store random faults. For the restores, they last until the end of the step."""
    random = drill.random
    faults = StoreFaults(probability=0.3, latency_s_max=random.choice([0, 0.05, 0.3]), page_keys_max=random.randint(1, 7))
    faults.random.seed(random.random())
    faults.outage = _draw_outage(drill) if drill.flip_coin() else None
    _inject(drill, store, faults)
    yield

    # The judge needs a moment at which the status is good, and restores that end within its deadline.
    _inject(drill, store, StoreFaults(_is_operator(drill), probability=0.1, page_keys_max=10, random=faults.random))


def _inject(drill: Drill, store: S3Store, faults: StoreFaults) -> None:
    log(f"the store has the outage {faults.outage}, and fails {faults.probability:.0%} of the other requests")
    store.faults = faults
    drill.undo.callback(setattr, store, "faults", StoreFaults())


def _draw_outage(drill: Drill) -> Outage:
    random = drill.random
    return Outage(random.choice([Fault.SLOW_DOWN, Fault.INTERNAL_ERROR]), random.uniform(OUTAGE_S_MIN, OUTAGE_S_MAX), random.randrange(8))


def _is_operator(drill: Drill) -> Callable[[str], bool]:
    member_ips = {node.ip for node in drill.cluster.members}
    return lambda ip: ip not in member_ips


def _is_leader(node: Node) -> bool:
    return bool(node.get("/raft/system")["leading"])


def _kill_after_write(drill: Drill, node: Node) -> None:
    destination = drill.cluster.destination
    # An upload can consist of several writes.
    skipped_writes = iter(range(drill.random.randrange(3)))

    if not isinstance(destination, BucketPrefix):
        known = set(destination.names())
        poll(lambda: set(destination.names()) - known, interval_s=0.005)
        node.crash()
        return

    is_killed = threading.Event()

    def kill() -> None:
        if next(skipped_writes, None) is None:
            destination.store.on_write = lambda: None
            node.crash()
            is_killed.set()

    destination.store.on_write = kill
    require(Invariant.DESTINATION, is_killed.wait(TIMEOUT_S), f"the cluster writes nothing to {destination}")
