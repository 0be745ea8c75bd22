"""Runs load generators, reads their reports, and measures processes."""

import json
import os
import re
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from testkit import TIMEOUT_S

from .results import Figure, Figures

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
LOAD_TIMEOUT_S = 15 * TIMEOUT_S
NUMBER = r"(\d+(?:\.\d+)?)"
# The server has the first core to itself, and the load generator the second.
SERVER_CORE, LOAD_CORE = (["taskset", "-c", str(core)] for core in (min(os.sched_getaffinity(0)), max(os.sched_getaffinity(0))))

# One line of JSON that a load generator has printed.
Record = dict[str, Any]


def options(**values: object) -> list[str]:
    """Turns `in_flight=8` into `--in-flight 8`."""
    return [word for name, value in values.items() for word in ("--" + name.replace("_", "-"), str(value))]


def output_of(*command: object, variables: Mapping[str, str] | None = None, cwd: Path | None = None) -> str:
    """Runs a command to its end. Raises an error with the end of its output if it fails."""
    words = [str(word) for word in command]
    environment = {**os.environ, **(variables or {})}
    process = subprocess.run(words, capture_output=True, text=True, timeout=LOAD_TIMEOUT_S, env=environment, cwd=cwd)
    if process.returncode != 0:
        raise RuntimeError(f"{' '.join(words)} exited with {process.returncode}:\n{process.stdout[-1500:]}{process.stderr[-1500:]}")
    return process.stdout


def parse_json_lines(output: str) -> list[Record]:
    records = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    if not records:
        raise RuntimeError(f"the load generator has printed no result: {output[-1500:]}")
    return records


def parse_records(output: str) -> list[Record]:
    """Returns the JSON lines of a report. A server that fails requests must not look fast, so that is an error."""
    records = parse_json_lines(output)
    for record in records:
        if any(record.get(key) for key in ("errors", "unanswered", "wrong", "lost")):
            raise RuntimeError(f"requests have failed: {record}")
    return records


def select(record: Record, case: str, **figures: Figure) -> Figures:
    """Returns the values of some keys as the figures of a case."""
    return {in_case(case, figure): float(record[key]) for key, figure in figures.items()}


def parse_text(output: str, case: str, patterns: Mapping[str, Figure]) -> Figures:
    """Returns figures from a report in prose. In each pattern, `#` stands for the number."""
    figures = {}
    for pattern, figure in patterns.items():
        found = re.search(pattern.replace("#", NUMBER), output)
        if found is None:
            raise RuntimeError(f"the report lacks {pattern!r}: {output[-1500:]}")
        figures[in_case(case, figure)] = float(found[1])
    return figures


def in_case(case: str, figure: Figure) -> Figure:
    return Figure(f"{case}: {figure.name}", figure.unit)


def cpu_s(pid: int) -> float:
    # The command's name precedes the last parenthesis, and may contain spaces.
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / TICKS_PER_S


def resident_mib(pid: int) -> float:
    return memory_mib(pid, "VmRSS")


def memory_mib(pid: int, kind: str) -> float:
    """Returns a size in the status of a process, such as `RssAnon` or the peak `VmHWM`."""
    return int(re.findall(rf"{kind}:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def add_interface() -> None:
    """Gives the benchmark's network namespace an address besides loopback, which some Java servers need."""
    for command in ("link add bench type veth peer name peer", "address add 10.9.0.1/24 dev bench", "link set bench up", "link set peer up"):
        output_of("ip", *command.split())
