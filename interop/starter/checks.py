"""The starter's JAR, and the assertions and the load that both checks use."""

import contextlib
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

STARTER_JAR = Path(__file__).resolve().parents[2] / "clients/java/starter/target/diwan-spring-boot-starter.jar"
MARK = "x-diwan-lane"
# The header that enters the lane.
ALICE = {"x-user": "alice"}

_STARTED = time.monotonic()


def passed(name: str) -> None:
    print(f"ok {name} ({time.monotonic() - _STARTED:.0f} s)")


def expect(name: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"WRONG: {name}: expected {expected}, got {actual}")


@contextlib.contextmanager
def repeating(call: Callable[[], str], pause_s: float) -> Iterator[Counter[str]]:
    """Repeats a call during the block, and counts its outcomes."""
    outcomes: Counter[str] = Counter()
    is_done = threading.Event()

    def repeat() -> None:
        while not is_done.wait(pause_s):
            outcomes[call()] += 1

    with ThreadPoolExecutor() as pool:
        repetition = pool.submit(repeat)
        try:
            yield outcomes
        finally:
            is_done.set()
        repetition.result()
