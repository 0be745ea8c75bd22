"""The logical tables, their first rows, and the statements with which clients change them."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from random import Random

from .columns import ALL_BYTES, DATES, DATETIMES, EVERY_TYPE, GBK, SHORT_BYTES, TIMESTAMPS, Column

# The SQL expression for each column.
Row = dict[str, str]

WRITERS = 4
# Each writer owns the rows that have its number. No client changes those of the other owners.
OWNERS = 24
IDLE_OWNER = OWNERS - 1
# The lower accounts are the parents of a foreign key, whose locks would delay the transfers.
TRANSFER_ACCOUNTS = range(200, 400)
CODES = 4


class Placement(Enum):
    SHARDED = auto()
    BROADCAST = auto()
    SINGLE = auto()


@dataclass(frozen=True)
class Table:
    name: str
    definition: str
    rows: list[Row]
    placement: Placement = Placement.SHARDED
    shard_key: str = "id"
    # Whether the algorithm is HASH_MOD instead of MOD.
    is_hashed: bool = False
    has_sequence: bool = False


def insert(table: str, *rows: Row) -> str:
    values = ", ".join(f"({', '.join(row.values())})" for row in rows)
    return f"INSERT INTO {table} ({', '.join(rows[0])}) VALUES {values}"


def equalities(row: Row, separator: str) -> str:
    return separator.join(f"{column} = {value}" for column, value in row.items())


@dataclass(frozen=True)
class OwnedTable:
    """A table whose primary key consists of `key` and the owner.

    The shard key is one of these columns, or `tenant`. A row with the same primary key can return with another tenant,
    and thus in another shard. The unique column `code` passes from one row to another.
    """

    name: str
    key: dict[str, Column]
    shard_key: str = "owner"
    payload: dict[str, Column] = field(default_factory=dict)
    further_definitions: tuple[str, ...] = ()
    placement: Placement = Placement.SHARDED
    is_hashed: bool = False
    owners: tuple[int, ...] = tuple(range(OWNERS))

    def table(self) -> Table:
        definitions = [f"{name} {column.definition}" for name, column in (self.payload | self.key).items()]
        definitions += ["owner INT NOT NULL", "tenant INT NOT NULL", "code INT", "version INT NOT NULL DEFAULT 0", *self.further_definitions]
        definitions += [f"PRIMARY KEY ({', '.join(self.key)}, owner)", "UNIQUE (owner, code)"]
        return Table(self.name, ", ".join(definitions), list(self._first_rows()), self.placement, self.shard_key, self.is_hashed)

    def _first_rows(self) -> Iterator[Row]:
        keys = itertools.product(*(column.values for column in self.key.values()))
        for (number, key), owner in itertools.product(enumerate(keys), self.owners):
            payload = {name: [*column.values, "NULL"][number % (len(column.values) + 1)] for name, column in self.payload.items()}
            yield dict(zip(self.key, key, strict=True)) | payload | {"owner": str(owner), "tenant": str(number + owner)}

    def _draw_key(self, random: Random, owner: int) -> Row:
        return {name: random.choice(column.values) for name, column in self.key.items()} | {"owner": str(owner)}

    def _draw_payload(self, random: Random) -> Row:
        return {name: random.choice([*column.values, "NULL"]) for name, column in self.payload.items()}

    def draw_change(self, random: Random, owner: int) -> list[str]:
        """Returns statements that succeed whichever rows exist."""
        key = self._draw_key(random, owner)
        where = f"WHERE {equalities(key, ' AND ')}"
        delete = f"DELETE FROM {self.name} {where}"
        update = f"UPDATE {self.name} SET version = version + 1"

        match random.choice(["delete", "insert", "insert", "insert", "update", "update", "change key", "pass code"]):
            case "delete":
                return [delete]
            case "insert":
                return [delete, insert(self.name, key | self._draw_payload(random) | {"tenant": str(random.randrange(12))})]
            case "update":
                changes = [f", {name} = {value}" for name, value in self._draw_payload(random).items() if random.random() < 0.2]
                return [f"{update}{''.join(changes)} {where}"]
            case "change key":
                other = self._draw_key(random, owner)
                changed = {name: other[name] for name in self.key if name != self.shard_key}
                make_room = f"DELETE FROM {self.name} WHERE {equalities(key | changed, ' AND ')}"
                return [make_room, f"{update}, {equalities(changed, ', ')} {where}"]
            case _:
                code = random.randrange(CODES)
                return [f"{update}, code = NULL WHERE owner = {owner} AND code = {code}", f"{update}, code = {code} {where}"]


def numbers(definition: str, *values: int) -> Column:
    return Column(definition, [str(value) for value in values])


SPECIMEN = OwnedTable(
    "specimen",
    {"id": numbers("BIGINT UNSIGNED", *range(7), 2**63, 2**64 - 1), "slot": numbers("TINYINT", -128, 127)},
    shard_key="id",
    payload=EVERY_TYPE,
    further_definitions=(
        "a_virtual BIGINT AS (a_int * 2) VIRTUAL",
        "a_stored INT AS (LENGTH(a_varchar)) STORED",
        "INDEX (a_virtual)",
        "INDEX (a_text(10))",
    ),
    owners=(*range(WRITERS), IDLE_OWNER),
)
WORD = OwnedTable(
    "word",
    {"word": Column("VARCHAR(20) COLLATE utf8mb4_bin", ["''", "'a'", "'A'", "'it''s'", "'\\\\'", "'é'", "'😀'"]), "year": numbers("YEAR", 0, 2155)},
    shard_key="word",
    is_hashed=True,
)
OWNED_TABLES = [
    SPECIMEN,
    WORD,
    OwnedTable(
        "line",
        {"kind": Column("ENUM('z', 'a')", ["'z'", "'a'"]), "stamp": Column("TIMESTAMP(3) NOT NULL DEFAULT '2000-01-01 00:00:00'", TIMESTAMPS)},
        further_definitions=("FOREIGN KEY (owner) REFERENCES account (id)",),
    ),
    OwnedTable(
        "name",
        {
            "latin": Column("CHAR(8) CHARACTER SET latin1", ["'a'", "'B'", "_latin1 X'e7e0'"]),
            "chinese": Column("VARCHAR(8) CHARACTER SET gbk", GBK[:3]),
        },
        shard_key="tenant",
    ),
    OwnedTable(
        "digest",
        {"head": Column("VARBINARY(8)", SHORT_BYTES), "tail": Column("BINARY(3)", ["X'000000'", "X'5c2000'"])},
        shard_key="tenant",
        owners=(*range(WRITERS), *range(16, OWNERS)),
    ),
    OwnedTable(
        "price",
        {
            "serial": numbers("DECIMAL(30, 0)", 0, 10**29 + 1, 10**29 + 2),
            "amount": Column("DECIMAL(40, 20)", ["-1.5", f"1.{'0' * 19}1", f"1.{'0' * 19}2"]),
        },
        shard_key="serial",
    ),
    OwnedTable("visit", {"day": Column("DATE", DATES[:3]), "moment": Column("DATETIME(6)", DATETIMES[:4])}),
    OwnedTable("currency", {"id": numbers("INT", -1, 0, 1)}, placement=Placement.BROADCAST),
]

# A transaction has committed if its marker exists.
MARKER = Table("marker", "id BIGINT PRIMARY KEY", [{"id": str(number)} for number in range(1000)])
ACCOUNT = Table(
    "account",
    "id INT PRIMARY KEY, balance BIGINT NOT NULL, history BIGINT NOT NULL DEFAULT 0",
    [{"id": str(number), "balance": "1000"} for number in range(TRANSFER_ACCOUNTS.stop)],
)
TICKET = Table(
    "ticket",
    "id INT AUTO_INCREMENT PRIMARY KEY, marker BIGINT",
    [{"id": str(number), "marker": "0"} for number in range(1, 200, 3)],
    has_sequence=True,
)
NOTE = Table(
    "note",
    "id INT AUTO_INCREMENT PRIMARY KEY, marker BIGINT",
    [{"id": str(number), "marker": "0"} for number in range(50)],
    Placement.SINGLE,
)
ATTACHMENT = Table(
    "attachment",
    "id INT PRIMARY KEY, content LONGBLOB",
    [{"id": str(number), "content": f"REPEAT({ALL_BYTES}, {size // 256})"} for number, size in enumerate([0, 2**16, 2**21])],
)

TABLES = [ACCOUNT, MARKER, TICKET, NOTE, ATTACHMENT, *(owned.table() for owned in OWNED_TABLES)]
TABLE_BY_NAME = {table.name: table for table in TABLES}
