import contextlib
import io
import tempfile
import unittest
from pathlib import Path

from expected_failures import Cases

LIST = """
[[check-one]]
case = "listed"
error = "known error"
fault = "A fault."
"""


def run_passes(check: str, case: str, error: Exception | None) -> bool:
    with tempfile.NamedTemporaryFile("w") as file, contextlib.redirect_stdout(io.StringIO()):
        file.write(LIST)
        file.flush()
        cases = Cases(check, Path(file.name))
        with cases.case(case):
            if error:
                raise error

    try:
        cases.finish()
    except SystemExit:
        return False
    return True


class CasesTest(unittest.TestCase):
    def test_only_the_listed_failure_is_accepted(self) -> None:
        known = AssertionError("the known error again")
        table = [
            ("check-one", "other", None, True),
            ("check-one", "other", known, False),
            ("check-one", "listed", known, True),
            ("check-one", "listed", AssertionError("a new error"), False),
            ("check-one", "listed", None, False),
            ("check-two", "listed", known, False),
        ]
        for check, case, error, passes in table:
            with self.subTest(check=check, case=case, error=error):
                self.assertEqual(run_passes(check, case, error), passes)

    def test_a_broken_check_is_not_an_expected_failure(self) -> None:
        with self.assertRaises(OSError):
            run_passes("check-one", "listed", OSError("known error"))
