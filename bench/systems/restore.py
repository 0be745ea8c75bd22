"""The restore of a day of uploads from an object store with latency.

A node needs a day to write that many uploads. The benchmark therefore takes the entries that a node has uploaded
within minutes, and distributes them over the files of a day. storage/backup/src/framing.rs describes the format.
"""

import hashlib
import json
import struct
import subprocess
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from runner.benchmark import Run
from runner.results import DIWAN, Figure, Figures
from s3_server import ENVIRONMENT, S3Server
from testkit import eventually

LATENCY_S = 0.03
UPLOAD_INTERVAL_MS = 15_000
UPLOADS_PER_DAY = 5_760
PUBLISHES_PER_UPLOAD = 2
SIGNATURE = b"DIWAN BACKUP 2\n"
HEAD, LOG, ENTRIES, END, UPLOAD = 1, 2, 4, 8, 11
ENTRY_HEAD = struct.Struct(">QQBI")


class Entry(NamedTuple):
    log_index: int
    term: int
    encoded: bytes


def build_crc32c_table() -> list[int]:
    table = []
    for value in range(256):
        for _ in range(8):
            value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
        table.append(value)
    return table


CRC32C_TABLE = build_crc32c_table()


def encode_parts(parts: list[tuple[int, bytes]]) -> bytes:
    encoded = SIGNATURE
    state = 0xFFFFFFFF
    for kind, content in parts:
        part = struct.pack(">BI", kind, len(content)) + content
        for byte in part:
            state = CRC32C_TABLE[(state ^ byte) & 0xFF] ^ state >> 8
        encoded += part + struct.pack(">I", state ^ 0xFFFFFFFF)
    return encoded


def decode_parts(content: bytes) -> Iterator[tuple[int, bytes]]:
    offset = len(SIGNATURE)
    while offset < len(content):
        kind, length = struct.unpack_from(">BI", content, offset)
        yield kind, content[offset + 5 : offset + 5 + length]
        offset += 9 + length


def read_logs(uploads: list[Path]) -> dict[str, list[Entry]]:
    """Returns the entries of each log. The first item stands for the entry before them."""
    logs: dict[str, list[Entry]] = {}
    for upload in uploads:
        for kind, content in decode_parts(upload.read_bytes()):
            if kind == LOG:
                log = json.loads(content)
                entries = logs.setdefault(log["name"], [Entry(log["after"][0], log["after"][1], b"")])
            while kind == ENTRIES and content:
                index, term, _, length = ENTRY_HEAD.unpack_from(content)
                entries.append(Entry(index, term, content[: ENTRY_HEAD.size + length]))
                content = content[ENTRY_HEAD.size + length :]
    return logs


def spread_uploads(origin: dict[str, Any], logs: dict[str, list[Entry]], count: int) -> Iterator[tuple[str, bytes]]:
    previous = None
    for position in range(count):
        parts = []
        indexes = {}
        for name, entries in logs.items():
            start, end = ((len(entries) - 1) * (position + step) // count for step in (0, 1))
            indexes[name] = entries[end].log_index
            log = {"name": name, "term": 0, "after": entries[start][:2], "last": [indexes[name], 0], "has_archive": False}
            parts += [(LOG, json.dumps(log).encode()), (ENTRIES, b"".join(entry.encoded for entry in entries[start + 1 : end + 1]))]

        time_ms = origin["mark"]["ended_ms"] + (position + 1) * UPLOAD_INTERVAL_MS
        mark = {"started_ms": time_ms, "ended_ms": time_ms, "indexes": indexes}
        head = {"cluster": origin["cluster"], "marks": [mark], "previous": previous}
        content = encode_parts([(UPLOAD, json.dumps(head).encode()), *parts, (END, b"{}")])

        until = f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y%m%dT%H%M%S}.{time_ms % 1000:03}Z"
        name = f"logs/0001-{origin['first_upload']['number'] + position:09}-{until}.entries"
        previous = {"name": name, "sha256": hashlib.sha256(content).hexdigest()}
        yield name, content


def create_objects(run: Run, count: int) -> dict[str, bytes]:
    with run.scope():
        destination = run.directory()
        node = run.start_node(["config"], f'backup = {{ destination = "{destination}", upload_interval_seconds = 1 }}')
        eventually("the first backup", lambda: list(destination.glob("*/*.diwan")))
        for number in range(count * PUBLISHES_PER_UPLOAD):
            node.call("PUT", f"/config/v1/items/public/DEFAULT_GROUP/item-{number % 100}", {"content": f"{number:01000}"})
        last_index = node.get("/raft/config")["committed"]
        eventually("the last upload", lambda: node.get("/meta/diwan.backup.uploads")["indexes"]["config"] >= last_index)

        [backup] = destination.glob("*/*.diwan")
        origin = json.loads(dict(decode_parts(backup.read_bytes()))[HEAD])["origin"]
        logs = read_logs(sorted(destination.glob("*/logs/*.entries")))
        files = {backup.name: backup.read_bytes()} | dict(spread_uploads(origin, logs, count))
        return {f"backups/{name}": content for name, content in files.items()}


def measure_restore(run: Run, store: S3Server, count: int) -> Figures:
    with run.scope():
        command = [str(run.program("diwan")), "restore", store.url("backups"), "--until", "latest", "--json"]
        started = time.monotonic()
        restored = subprocess.run([*command, "--data", str(run.directory() / "data")], env=ENVIRONMENT, capture_output=True, text=True)
        elapsed_s = time.monotonic() - started

    if restored.returncode != 0 or json.loads(restored.stdout)["log_entries"] < count * PUBLISHES_PER_UPLOAD:
        raise AssertionError(f"the restore is incomplete: {restored.stdout}{restored.stderr}")
    return {Figure(f"{count:,} uploads at 30 ms of latency", "s"): elapsed_s}


def compare_restores(run: Run) -> None:
    count = run.size(UPLOADS_PER_DAY, quick=100)
    with S3Server(create_objects(run, count)) as store:
        store.latency_s = LATENCY_S
        run.compare("Restore to a time", {DIWAN: partial(measure_restore, run, store, count)})
