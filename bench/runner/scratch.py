"""The directory for the servers' data and for unpublished results. One run uses it at a time."""

import contextlib
import fcntl
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

from . import TARGET

# The directory for temporary files may be in memory, where a sync costs nothing.
SCRATCH = TARGET / "bench"
DATA_PREFIX = "data-"


@contextlib.contextmanager
def lock_scratch(directory: Path = SCRATCH) -> Iterator[None]:
    """Excludes other runs. Removes the data of a killed run first, and that of this run last."""
    directory.mkdir(parents=True, exist_ok=True)
    with open(directory / "lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"another bench/run holds {lock.name}; wait until it has finished")

        remove_data(directory)
        try:
            yield
        finally:
            remove_data(directory)


def remove_data(directory: Path) -> None:
    for data in directory.glob(f"{DATA_PREFIX}*"):
        shutil.rmtree(data, ignore_errors=True)
