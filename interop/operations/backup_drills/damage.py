"""The steps that delete or damage the files in the destination."""

import time
from collections.abc import Callable
from random import Random

from .. import checks
from ..history import log
from ..invariants import Invariant, expect
from ..workloads.messages import SEGMENT_FILL_MIB
from . import judge, moves, status
from .destinations import Destination, Directory
from .drill import UPLOAD_INTERVAL_S, Drill, create_local_directory

SEGMENT_PATTERN = "groups/mq/attached/*.seg"

Operation = Callable[[Destination, str, Random], None]


def empty(drill: Drill) -> None:
    log(f"emptying {drill.cluster.destination}")
    drill.cluster.destination.empty()


def empty_while_idle(drill: Drill) -> None:
    """Empties the destination when no upload is due that would notice it."""
    with drill.cluster.idle():
        judge.expect_claim(drill)
        empty(drill)
        # The status may be good until the next check of the destination, of which an idle node gives no sign.
        time.sleep(UPLOAD_INTERVAL_S)
        judge.judge_latest(drill)


def flip_bit(destination: Destination, name: str, random: Random) -> None:
    content = bytearray(destination.read(name) or b"")
    content[int(random.random() * len(content))] ^= 1 << random.randrange(8)
    destination.write(name, bytes(content))


def truncate(destination: Destination, name: str, random: Random) -> None:
    content = destination.read(name) or b""
    destination.write(name, content[: int(random.random() * len(content))])


def delete(destination: Destination, name: str, _random: Random) -> None:
    destination.delete(name)


def select_upload(drill: Drill) -> str:
    """Returns the newest upload or the one before it."""
    return _list_files(drill.directory, ".entries")[-drill.random.randint(1, 2) :][0]


def select_backup(drill: Drill) -> str:
    return _list_files(drill.directory, ".diwan")[-1]


def select_segment(drill: Drill) -> str:
    """Seals a segment, and moves to another destination so that the cluster makes a backup with it."""
    members = drill.cluster.members
    drill.large_messages.fill(members[0], SEGMENT_FILL_MIB)
    expect(Invariant.AVAILABILITY, "every member seals a segment", lambda: all(node.files(SEGMENT_PATTERN) for node in members))
    for node in members:
        drill.cluster.take_snapshots(node)

    moves.change_path(drill)
    checks.expect_progress(drill)
    drill.directory = judge.expect_claim(drill).directory
    return next(name for name in drill.directory.names() if "/segments/" in name)


def damage_file(select: Callable[[Drill], str], operation: Operation, drill: Drill) -> None:
    """Damages a file that `latest` needs. The status may stay good until the next verification."""
    name = select(drill)
    log(f"{operation.__name__}: {name}")
    operation(drill.directory.destination, name, drill.random)
    drill.has_damage = True

    judge.judge_verification(drill, _copy_directory(drill.directory))
    status.expect_verified(drill.cluster.members)


def _list_files(directory: Directory, suffix: str) -> list[str]:
    return [name for name in directory.names() if name.endswith(suffix)]


def _copy_directory(directory: Directory) -> Directory:
    """Returns a copy that the cluster does not repair."""
    destination = create_local_directory()
    for name in directory.names():
        if (content := directory.destination.read(name)) is not None:
            destination.write(name, content)
    return Directory(destination, directory.name)
