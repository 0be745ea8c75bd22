"""The documented commands that read a destination. A time of None stands for `latest`."""

import datetime
import functools
import json
import re
import subprocess
from typing import Any

from ..node import Node
from .destinations import Destination, Directory
from .drill import LightCluster


@functools.cache
def can_inspect(binary: str) -> bool:
    """Returns whether the binary has `backup --list` and `backup --verify --until`."""
    return "--list" in subprocess.check_output([binary, "backup", "--help"], text=True)


def restore(cluster: LightCluster, copy: Node, directory: Directory, until_s: float | None) -> float:
    """Writes the data of a paused copy, and returns the moment that the command has reached."""
    options = ["--paused", "--data", str(copy.data), "--node", copy.address]
    summary = _run(cluster, copy, "restore", str(directory), "--until", _format_time(cluster, until_s), *options)
    return _parse_time(cluster, summary["reached_ms"])


def verify(cluster: LightCluster, host: Node, directory: Directory, until_s: float | None) -> float:
    summary = _run(cluster, host, "backup", "--verify", str(directory), "--until", _format_time(cluster, until_s))
    return _parse_time(cluster, summary["reached_ms"])


def list_periods(cluster: LightCluster, host: Node, destination: Destination) -> dict[str, list[tuple[float, float]]]:
    """Returns the restorable periods of each directory, by its location."""
    directories = _run(cluster, host, "backup", "--list", str(destination))["directories"]
    return {
        directory["location"]: [(_parse_time(cluster, it["from_ms"]), _parse_time(cluster, it["until_ms"])) for it in directory["periods"]]
        for directory in directories
    }


def _run(cluster: LightCluster, host: Node, *arguments: str) -> Any:
    key_file = cluster.settings.get("backup.key_file")
    output = host.run(*arguments, "--json", *(["--key-file", str(key_file)] if key_file else []))

    # The output also has the progress from standard error.
    start = re.search(r"^\{", output, re.MULTILINE)
    if start is None:
        raise ValueError(f"`diwan {arguments[0]}` printed no JSON: {output!r:.300}")
    return json.JSONDecoder().raw_decode(output, start.start())[0]


def _format_time(cluster: LightCluster, time_s: float | None) -> str:
    if time_s is None:
        return "latest"
    return datetime.datetime.fromtimestamp(cluster.clock_origin_s() + time_s, datetime.UTC).isoformat(timespec="milliseconds")


def _parse_time(cluster: LightCluster, unix_ms: int) -> float:
    return unix_ms / 1000 - cluster.clock_origin_s()
