"""Failures that flip a bit in a file of the victim, or delete one."""

import dataclasses
import enum
import json
import time
from collections.abc import Callable
from pathlib import Path

from testkit import http_request

from . import membership
from .history import log
from .invariants import Invariant, expect
from .node import Node
from .scenario import Scenario
from .workloads.messages import SEGMENT_FILL_MIB

# The exit codes of docs/operations/troubleshooting.md with which a node rejects its data directory.
REJECTED_DIRECTORY_CODES = {4, 5, 6, 7}
TELEMETRY_DIRECTORIES = ("metrics", "observe")
ZIPKIN_PORT = 9411
BLOCK_BYTES = 4096


class Reaction(enum.Enum):
    """The required reaction of a node to the damage."""

    REPAIRS = enum.auto()
    CONTINUES = enum.auto()
    MAY_EXIT = enum.auto()


@dataclasses.dataclass(frozen=True)
class FileKind:
    patterns: tuple[str, ...]
    reaction: Reaction
    weight: float = 0.4


FILE_KINDS = {
    "segment": FileKind(("groups/mq/attached/*.seg",), Reaction.REPAIRS, weight=1),
    "snapshot": FileKind(("groups/*/snapshot-*[0-9]/*",), Reaction.REPAIRS, weight=1),
    "log": FileKind(("wal/*.segment", "entries/*.segment"), Reaction.MAY_EXIT),
    "identity": FileKind(("node", "created-by"), Reaction.MAY_EXIT),
    "archive": FileKind(("archive/*.redb",), Reaction.CONTINUES),
    "telemetry": FileKind(tuple(f"{store}/**/*" for store in TELEMETRY_DIRECTORIES), Reaction.CONTINUES),
    "local-state": FileKind(("registry/*", "audit/*", "users", "members", "last-backup"), Reaction.CONTINUES),
}


def flip_bit(path: Path, position: float) -> None:
    """Flips a bit at a relative position among the blocks that hold data, because many files are preallocated."""
    content = path.read_bytes()
    empty_block = bytes(BLOCK_BYTES)
    blocks = [start for start in range(0, len(content), BLOCK_BYTES) if not content.startswith(empty_block, start)]

    block, fraction = divmod(position * len(blocks), 1)
    start = blocks[int(block)]
    offset = start + int(fraction * len(content[start : start + BLOCK_BYTES].rstrip(b"\0")))

    log(f"flipping a bit at offset {offset} of {path.relative_to(Path.cwd())}")
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(bytes([content[offset] ^ 1]))


def delete(path: Path, _position: float) -> None:
    log(f"deleting {path.relative_to(Path.cwd())}")
    path.unlink()


def damage_file(kind: FileKind, damage: Callable[[Path, float], None], scenario: Scenario) -> None:
    victim = scenario.victim

    def list_files() -> list[Path]:
        return [path for path in victim.files(*kind.patterns) if _has_data(path)]

    # A new member has no copies of the segments that were already in the object store.
    if kind is FILE_KINDS["segment"] and not list_files():
        scenario.large_messages.fill(victim, SEGMENT_FILL_MIB)

    expect(Invariant.AVAILABILITY, f"{victim} accepts a span", lambda: _send_span(victim))
    expect(Invariant.AVAILABILITY, f"{victim} has written {kind.patterns}", list_files)

    # The scrub finds damage in a running node. The other files are mainly read at the start.
    is_restarted = kind.reaction is not Reaction.REPAIRS or scenario.flip_coin()
    if is_restarted:
        victim.shut_down()

    with victim.paused():
        files = list_files()
        path = files[int(scenario.random.random() * len(files))]
        damage(path, scenario.random.random())
        damaged_content = _read(path)

    if is_restarted:
        _restart(scenario, kind)
        scenario.cluster.transfer_leadership(scenario.leader)
    if kind.reaction is Reaction.REPAIRS:
        scenario.undo.callback(_expect_repair, scenario, path, damaged_content)
    scenario.undo.callback(_acknowledge_lost_telemetry, victim)


def _send_span(node: Node) -> bool:
    """Gives the trace store a file to damage, because no workload writes to it."""
    span = {"traceId": "1" * 32, "id": "1" * 16, "name": "pay", "timestamp": time.time_ns() // 1000, "localEndpoint": {"serviceName": "shop"}}
    status, _ = http_request(f"{node.ip}:{ZIPKIN_PORT}", "POST", "/api/v2/spans", json.dumps([span]), {"content-type": "application/json"})
    return status < 300


def _acknowledge_lost_telemetry(node: Node) -> None:
    """Samples and spans have no other copy, so the status reports their loss until the operator deletes these files."""
    for store in TELEMETRY_DIRECTORIES:
        for path in node.files(f"{store}/**/*.missing", f"{store}/**/*.corrupt"):
            log(f"the operator deletes {path.name}")
            path.unlink()


def _restart(scenario: Scenario, kind: FileKind) -> None:
    victim = scenario.victim.spawn()
    expect(Invariant.AVAILABILITY, f"{victim} becomes ready or exits", lambda: not victim.is_running() or victim.is_ready())

    if kind.reaction is Reaction.MAY_EXIT and victim.process.poll() in REJECTED_DIRECTORY_CODES:
        log(f"{victim} exited with {victim.process.returncode}")
        membership.replace_disk(scenario, victim)
    victim.require_running()


def _expect_repair(scenario: Scenario, path: Path, damaged_content: bytes | None) -> None:
    def is_repaired() -> bool:
        if path.suffix != ".seg" and _is_superseded(scenario.victim, path.parent):
            return True

        content = _read(path)
        if content is not None:
            return content != damaged_content

        # A node need not keep a segment that is in the object store, or a snapshot that it has replaced.
        return "mq.tier" in scenario.cluster.settings if path.suffix == ".seg" else not path.parent.exists()

    if scenario.victim in scenario.cluster.members + scenario.cluster.standbys:
        expect(Invariant.REPAIR, f"{path.relative_to(Path.cwd())} is repaired", is_repaired)


def _is_superseded(node: Node, snapshot: Path) -> bool:
    """A node may keep an old snapshot that a member has downloaded. Only the queue needs more than its newest one."""
    if snapshot.parent.name == "mq":
        return bool(int(snapshot.name.removeprefix("snapshot-")) < node.get("/raft/mq")["compacted"])
    return any(other > snapshot for other in snapshot.parent.glob("snapshot-*[0-9]"))


def _has_data(path: Path) -> bool:
    with path.open("rb") as file:
        return any(file.read(BLOCK_BYTES))


def _read(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None
