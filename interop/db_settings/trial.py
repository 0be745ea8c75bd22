"""The sessions, random choices and failures of one check."""

import contextlib
from random import Random

import pymysql  # type: ignore[import-untyped]
from db_operations.deployment import Proxy
from db_operations.servers import Client
from dbproxy.comparison import Comparison

from .deployment import Deployment
from .servers import ConfiguredDatabase, Rows
from .session import Session

ITEMS = 24


class Trial:
    def __init__(self, deployment: Deployment, random: Random) -> None:
        self.deployment = deployment
        self.draw = deployment.draw
        self.random = random
        self.wrong: list[str] = []
        self._clients: list[Client] = []

    def expect(self, what: str, actual: object, expected: object) -> None:
        if actual == expected:
            return
        if isinstance(actual, list) and isinstance(expected, list) and min(len(actual), len(expected)) > 5:
            start = next((index for index, (one, other) in enumerate(zip(actual, expected, strict=False)) if one != other), 0)
            self.wrong.append(f"{what}, from index {start}: {actual[start:]!r:.300}, not {expected[start:]!r:.300}")
        else:
            self.wrong.append(f"{what}: {actual!r:.300}, not {expected!r:.300}")

    def expect_as_plain(self, what: str, actual: object, plain: object) -> None:
        """Like `expect`, unless the shards differ in a setting that the proxy only reports."""
        if not self.draw.uncorrected:
            self.expect(f"{what}, compared with one database", actual, plain)

    def expect_stored_as_plain(self, sql: str) -> None:
        self.expect_as_plain(f"stored rows of {sql}", self.deployment.stored(sql), sorted(self.deployment.plain.query("USE bank", sql)))

    def session(self, proxy: Proxy | None = None) -> Session:
        """Connects to a proxy, or else to the balancer."""
        session = Session((proxy or self.deployment.balancer).port)
        self._clients.append(session)
        return session

    def plain_session(self) -> Session:
        """Connects to the plain database, with the settings with which each session of the proxy starts."""
        session = Session(self.deployment.plain.port, password="")
        self._clients.append(session)
        session("SET autocommit = 1, completion_type = 'NO_CHAIN', sql_auto_is_null = 0")
        return session

    def pair(self) -> Comparison:
        return Comparison(self.plain_session().connection, self.session().connection, [] if self.draw.uncorrected else self.wrong)

    def lock_items(self, server: ConfiguredDatabase, *keys: int) -> Client:
        """Returns a direct session of the server, whose open transaction has locked these rows."""
        root = server.root()
        self._clients.append(root)
        root("BEGIN", *(f"SELECT id FROM bank.item WHERE id = {key} FOR UPDATE" for key in keys))
        return root

    def reset_items(self) -> None:
        """Stores the rows of `item` directly, so that no check depends on another one."""
        for server, keys in zip(
            [self.deployment.plain, *self.deployment.shards], [range(ITEMS), range(0, ITEMS, 2), range(1, ITEMS, 2)], strict=True
        ):
            rows = ", ".join(f"({key}, 0, 'name {key % 5}', '2026-01-{key + 1} 10:00:00')" for key in keys)
            server.query("USE bank", "DELETE FROM item", f"INSERT INTO item VALUES {rows}")

    def changed_items(self) -> Rows:
        return self.deployment.stored("SELECT id, n FROM item WHERE n <> 0")

    def close(self) -> None:
        for client in self._clients:
            with contextlib.suppress(pymysql.Error):
                client.connection.close()
