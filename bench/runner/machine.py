"""Describes the machine, and measures its load."""

import os
import platform
import re
import time
from pathlib import Path
from typing import NamedTuple

from .processes import TICKS_PER_S, output_of


class CpuTimes(NamedTuple):
    """Seconds since the machine started, summed over its cores."""

    busy: float
    stolen: float
    total: float


def cpu_times() -> CpuTimes:
    ticks = Path("/proc/stat").read_text().split()[1:9]
    user, nice, system, idle, iowait, irq, softirq, stolen = (int(count) / TICKS_PER_S for count in ticks)
    busy = user + nice + system + irq + softirq
    return CpuTimes(busy, stolen, busy + idle + iowait + stolen)


def count_busy_cores(seconds: int) -> float:
    before = cpu_times()
    time.sleep(seconds)
    return (cpu_times().busy - before.busy) / seconds


def describe_hardware(data: Path) -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
    file_system = output_of("findmnt", "--noheadings", "--first-only", "--output", "FSTYPE", "--target", data).strip()
    return f"{len(os.sched_getaffinity(0))} cores of {model[1] if model else platform.machine()}, {memory_gib:.0f} GiB of memory, {file_system}"


def describe_software() -> str:
    versions = [f"Linux {platform.release()}", "Rust " + output_of("rustc", "--version").split()[1]]
    try:
        versions.append("JDK " + output_of("java", "--version").split()[1])
    except FileNotFoundError:
        pass
    return ", ".join(versions)
