"""Named cases of a check, some of which are known to fail. interop/expected-failures.toml lists those.

    cases = Cases("check-nat")
    with cases.case("a change reaches the listeners"):
        eventually(...)
    cases.finish()

A case fails by raising an AssertionError, and the check then continues. Any other exception ends the check.
"""

import contextlib
import sys
import time
import tomllib
from collections.abc import Iterator
from pathlib import Path

LIST_PATH = Path(__file__).resolve().parents[2] / "interop/expected-failures.toml"


class Cases:
    def __init__(self, check: str, list_path: Path = LIST_PATH) -> None:
        entries = tomllib.loads(list_path.read_text()).get(check, [])
        self._listed = {entry["case"]: entry for entry in entries}
        self._list_name = list_path.name
        self._began = time.monotonic()
        self._wrong: list[str] = []

    @contextlib.contextmanager
    def case(self, name: str) -> Iterator[None]:
        """A listed case must fail, and with the listed error. Any other case must pass."""
        entry = self._listed.get(name)
        try:
            yield
        except AssertionError as error:
            if entry and entry["error"] in str(error):
                self._print(f"expected failure: {name}: {entry['error']}")
            else:
                self._fail(name, str(error).removeprefix("WRONG: "))
        else:
            if entry:
                self._fail(name, f"it passes, so remove it from {self._list_name}")
            else:
                self._print(f"ok {name}")

    def finish(self) -> None:
        """Exits with status 1 if a case has had the wrong outcome."""
        if self._wrong:
            sys.exit(f"FAILED: {'; '.join(self._wrong)}")

    def _fail(self, name: str, reason: str) -> None:
        self._wrong.append(name)
        self._print(f"WRONG {name}: {reason}")

    def _print(self, line: str) -> None:
        print(f"{line} ({time.monotonic() - self._began:.0f} s)", flush=True)
