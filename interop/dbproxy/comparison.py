"""Sends each statement to one database and through the proxy, and records the responses that differ."""

from collections.abc import Callable, Sequence
from typing import Any

import pymysql  # type: ignore[import-untyped]

Response = dict[str, Any]
Normaliser = Callable[[pymysql.Connection, Response], Response]

# The flags for an open transaction, autocommit and NO_BACKSLASH_ESCAPES.
STATUS_FLAGS = 0x203


class Comparison:
    """One session on each side. Differences are appended to `wrong`."""

    def __init__(self, direct: pymysql.Connection, proxied: pymysql.Connection, wrong: list[str]) -> None:
        self.sides = [direct, proxied]
        self.wrong = wrong

    def responses(self, sql: str, values: Any = None) -> list[Response]:
        def respond(connection: pymysql.Connection) -> Response:
            try:
                with connection.cursor() as cursor:
                    cursor.execute(sql, values)
                    if not cursor.description:
                        return {"affected": cursor.rowcount, "key": cursor.lastrowid, "status": connection.server_status & STATUS_FLAGS}
                    rows = list(cursor.fetchall())
                    while cursor.nextset():
                        rows += cursor.fetchall()
                    names = [column[0] for column in cursor.description or ()]
                    return {"names": names, "rows": rows if "ORDER BY" in sql.split(")")[-1] else sorted(rows, key=repr)}
            except pymysql.Error as error:
                return {"error": error.args[0], "text": error.args[-1]}

        return [respond(side) for side in self.sides]

    def same(self, sql: str, values: Any = None, ignored: Sequence[str] = ("text",), normalise: Normaliser = lambda _, it: it) -> Response:
        responses = [normalise(side, it) for side, it in zip(self.sides, self.responses(sql, values), strict=True)]
        direct, proxied = [{key: value for key, value in it.items() if key not in ignored} for it in responses]
        if direct != proxied:
            shown: Sequence[object] = responses
            if "rows" in direct and direct.get("names") == proxied.get("names"):
                different = [[row for row in one["rows"] if row not in other["rows"]] for one, other in [responses, responses[::-1]]]
                shown = different if any(different) else responses
            self.wrong.append(f"{sql[:200]}: {shown[1]!r:.330}, not {shown[0]!r:.330}")
        return direct

    def script(self, text: str, **more: Any) -> None:
        for sql in filter(None, map(str.strip, text.splitlines())):
            self.same(sql, **more)

    def succeeds(self, text: str, **more: Any) -> None:
        """Like `script`, but an error on both sides is also wrong."""
        for sql in filter(None, map(str.strip, text.splitlines())):
            if error := self.same(sql, **more).get("error"):
                self.wrong.append(f"{sql}: error {error} on one database")
