"""One plain database that receives the confirmed transactions, and its comparison with the shards."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any

import pymysql  # type: ignore[import-untyped]

from ..servers import Client, Database
from .layouts import SESSION, DataNode, Layout, Side
from .tables import MARKER, TABLES, TICKET, Placement, Table, insert
from .workload import History, Transaction

# The bytes of each expression of `exact_expressions`.
StoredRow = tuple[bytes | None, ...]
EXAMPLES_MAX = 3


def unquote(literal: str) -> str:
    return literal[1:-1].replace("''", "'").replace("\\\\", "\\") if literal.startswith("'") else literal


def describe_columns(client: Client, table: str) -> list[tuple[Any, ...]]:
    """Returns the name, type, collation, nullability, key, default and attributes of each column."""
    return [row[:7] for row in client(f"SHOW FULL COLUMNS FROM {table}")]


def exact_expressions(name: str, kind: str) -> list[str]:
    """Returns expressions that differ for any two stored values of a column."""
    if kind.startswith(("float", "double")):
        # The text of a FLOAT has only six digits. The angle shows the sign of a zero.
        return [f"{name} * 1e0", f"ATAN2({name}, -1)"]
    if kind.startswith(("enum", "set")):
        return [name, f"{name} + 0"]
    if kind == "json":
        return [name, f"JSON_TYPE({name})", f"JSON_TYPE(JSON_EXTRACT({name}, '$[0]'))"]
    return [name]


def read_bytes(client: Client, table: str, expressions: list[str]) -> list[StoredRow]:
    """Reads without any conversion by the server or the driver, and closes the client."""
    with client.connection as connection:
        connection.decoders = {}
        connection.use_unicode = False
        return client("SET character_set_results = NULL", f"SELECT {', '.join(expressions)} FROM {table}")


def describe_differences(expressions: list[str], expected: Counter[StoredRow], actual: Counter[StoredRow]) -> Iterator[str]:
    missing, extra = list((expected - actual).elements()), list((actual - expected).elements())
    yield f"{len(missing)} rows are missing, and {len(extra)} are unexpected"

    for row in missing[:EXAMPLES_MAX]:
        changes = [[(name, own, stored) for name, own, stored in zip(expressions, row, other, strict=True) if own != stored] for other in extra]
        nearest = min(changes, key=len, default=[])
        is_changed = 0 < len(nearest) <= EXAMPLES_MAX
        yield f"missing {row[-8:]!r:.300}" + (f"; a similar row differs in (column, expected, stored) {nearest!r:.600}" if is_changed else "")
    for row in extra[:EXAMPLES_MAX]:
        yield f"unexpected {row[-8:]!r:.300}"


class Judge:
    def __init__(self, reference: Database, layout: Layout) -> None:
        self.reference = reference
        self.layout = layout
        self.replayed: list[Transaction] = []

    def client(self) -> Client:
        client = Client(self.reference.port, "root", "", "reference")
        client(*SESSION)
        return client

    def create_tables(self) -> None:
        """Gives the reference and the old side the same rows."""
        self.reference.root()("DROP DATABASE IF EXISTS reference", "CREATE DATABASE reference")
        reference = self.client()
        clients = {source: source.client() for source in self.layout.old.sources}

        for table in TABLES:
            create = f"CREATE TABLE {table.name} ({table.definition}) CHARACTER SET utf8mb4"
            reference(create, insert(table.name, *table.rows))

            rows_by_node = defaultdict(list)
            for row in table.rows:
                for node in self.layout.old.nodes_of_row(table, unquote(row[table.shard_key])):
                    rows_by_node[node].append(row)
            for node, rows in rows_by_node.items():
                clients[node.source](create, insert(node.table, *rows))

    def replay(self, history: History, active: Side) -> None:
        """Applies the transactions that have committed since the last call. No transaction may be in progress."""
        markers = {marker for node in active.nodes(MARKER) for (marker,) in node.source.client()(f"SELECT id FROM {node.table}")}
        transactions, history.commit_order = history.commit_order, []

        committed = [transaction for transaction in transactions if transaction.has_committed(markers)]
        self.replayed += committed
        self._check_keys(history)

        reference = self.client()
        reference("BEGIN")
        for transaction in committed:
            for sql, changed_rows in transaction.statements:
                try:
                    expected = reference.connection.query(sql)
                except pymysql.Error as error:
                    raise AssertionError(f"WRONG: one database rejects {sql:.300} of transaction {transaction.marker}: {error}") from None
                assert changed_rows == expected, f"WRONG: {sql:.300} of transaction {transaction.marker} changed {changed_rows} rows, not {expected}"
        reference("COMMIT")

    def _check_keys(self, history: History) -> None:
        keys = [key for transaction in self.replayed for key in transaction.keys]
        # A server may reuse the AUTO_INCREMENT value of a rolled-back row after a failover, but a SEQUENCE may not.
        if self.layout.old.shard_count > 1:
            keys = [key for key in keys if key[0] != TICKET.name]
            keys += [key for transaction in history.started for key in transaction.keys if key[0] == TICKET.name]

        repeated = [key for key, count in Counter(keys).items() if count > 1]
        assert not repeated, f"WRONG: these keys were generated twice: {repeated[:10]}"

    def compare(self, side: Side, *, is_parked: bool = False) -> int:
        """Requires that each physical table has exactly the rows that belong to it. Returns the number of logical rows."""
        faults: list[str] = []
        row_count = 0
        for table in TABLES:
            columns = describe_columns(self.client(), table.name)
            expressions = [expression for name, kind, *_ in columns for expression in exact_expressions(f"`{name}`", kind)]
            rows = read_bytes(self.client(), table.name, expressions)
            row_count += len(rows)

            for node, expected in self._route(side, table, rows, expressions).items():
                place = self.layout.parked(side, table, node) if is_parked else node
                if changed := set(describe_columns(place.source.client(), place.table)) ^ set(columns):
                    faults.append(f"{place}: these columns differ: {sorted(changed, key=str)}")
                actual = Counter(read_bytes(place.source.client(), place.table, expressions))
                if actual != expected:
                    faults += [f"{place}: {line}" for line in describe_differences(expressions, expected, actual)]

        assert not faults, "\n".join([f"WRONG: the {side.name} tables differ from one database:", *faults[:30]])
        return row_count

    def _route(self, side: Side, table: Table, rows: list[StoredRow], expressions: list[str]) -> dict[DataNode, Counter[StoredRow]]:
        routed: dict[DataNode, Counter[StoredRow]] = {node: Counter() for node in side.nodes(table)}
        for row in rows:
            shard_key = row[expressions.index(f"`{table.shard_key}`")] if table.placement is Placement.SHARDED else b""
            assert shard_key is not None
            for node in side.nodes_of_row(table, shard_key.decode()):
                routed[node][row] += 1
        return routed
