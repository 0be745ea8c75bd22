"""The places of the tables before and after a move, and their configuration. The routing does not use Diwan's code."""

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ..servers import PASSWORD, Client, Shard
from .tables import TABLES, Placement, Table

DATABASE_PREFIX = "move_"
# These settings let a session store every value of columns.py.
SESSION = ("SET sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'", "SET time_zone = '+00:00'")


class Source(NamedTuple):
    """A database on a primary and its replica."""

    servers: Shard
    database: str

    def client(self, user: str = "root") -> Client:
        client = Client(self.servers.primary.port, user, "" if user == "root" else PASSWORD, self.database)
        client(*SESSION)
        return client

    def table_names(self) -> set[str]:
        return {name for (name,) in self.client()("SHOW TABLES")}


class DataNode(NamedTuple):
    source: Source
    table: str

    def __str__(self) -> str:
        return f"{self.source.database}.{self.table}"


def to_signed(value: int, bits: int) -> int:
    half = 1 << (bits - 1)
    return (value + half) % (2 * half) - half


def java_hash(text: str) -> int:
    value = 0
    for (unit,) in struct.iter_unpack(">H", text.encode("utf-16-be")):
        value = value * 31 + unit
    return to_signed(value, 32)


@dataclass(frozen=True)
class Side:
    name: str
    sources: Sequence[Source]
    # The endings of a sharded table's physical names. Only a side with one source has several.
    suffixes: Sequence[str] = ("",)
    # Whether the configuration names the replicas. Otherwise the primaries must keep their roles.
    has_replicas: bool = True

    @property
    def shard_count(self) -> int:
        return len(self.sources) * len(self.suffixes)

    def nodes(self, table: Table) -> list[DataNode]:
        match table.placement:
            case Placement.SINGLE:
                return [DataNode(self.sources[0], table.name)]
            case Placement.BROADCAST:
                return [DataNode(source, table.name) for source in self.sources]
            case Placement.SHARDED:
                return [DataNode(source, table.name + suffix) for source in self.sources for suffix in self.suffixes]

    def nodes_of_row(self, table: Table, shard_key: str) -> list[DataNode]:
        nodes = self.nodes(table)
        if table.placement is not Placement.SHARDED:
            return nodes
        # ShardingSphere's MOD converts each number to a Java long.
        number = abs(java_hash(shard_key)) if table.is_hashed else to_signed(int(shard_key), 64)
        return [nodes[number % len(nodes)]]

    def configuration(self) -> str:
        sources, groups = "", ""
        for number, (servers, database) in enumerate(self.sources):
            name = f"ds_{number}"
            members = {f"{name}_a": servers.primary, f"{name}_b": servers.replica} if self.has_replicas else {name: servers.primary}
            for member, server in members.items():
                sources += f'  {member}: {{url: "jdbc:mysql://127.0.0.1:{server.port}/{database}", username: app, password: {PASSWORD}}}\n'
            groups += f"    {name}: {{writeDataSourceName: {name}_a, readDataSourceNames: [{name}_a, {name}_b], followPrimary: true}}\n"

        rules = '- !SINGLE {tables: ["*.*"], defaultDataSource: ds_0}\n'
        if self.has_replicas:
            rules += f"- !READWRITE_SPLITTING\n  dataSourceGroups:\n{groups}"
        if self.shard_count > 1:
            rules += self._sharding_rules()
        return f"databaseName: bank\ndataSources:\n{sources}rules:\n{rules}"

    def _sharding_rules(self) -> str:
        broadcast = ", ".join(table.name for table in TABLES if table.placement is Placement.BROADCAST)
        strategy = "databaseStrategy" if len(self.sources) > 1 else "tableStrategy"

        rules = f"- !BROADCAST {{tables: [{broadcast}]}}\n- !SHARDING\n  tables:\n"
        for table in (table for table in TABLES if table.placement is Placement.SHARDED):
            nodes = ",".join(f"ds_{self.sources.index(node.source)}.{node.table}" for node in self.nodes(table))
            algorithm = "by_hash" if table.is_hashed else "by_remainder"
            rules += f'    {table.name}:\n      actualDataNodes: "{nodes}"\n'
            rules += f"      {strategy}: {{standard: {{shardingColumn: {table.shard_key}, shardingAlgorithmName: {algorithm}}}}}\n"
            if table.has_sequence:
                rules += "      keyGenerateStrategy: {column: id, keyGeneratorName: sequence}\n"

        rules += "  shardingAlgorithms:\n"
        for name, kind in {"by_remainder": "MOD", "by_hash": "HASH_MOD"}.items():
            rules += f"    {name}: {{type: {kind}, props: {{sharding-count: {self.shard_count}}}}}\n"
        return rules + "  keyGenerators: {sequence: {type: SEQUENCE}}\n"


class Layout(NamedTuple):
    old: Side
    new: Side

    def other(self, side: Side) -> Side:
        return self.new if side is self.old else self.old

    def sources(self) -> set[Source]:
        return {*self.old.sources, *self.new.sources}

    def is_shared(self, table: Table, node: DataNode) -> bool:
        return node in self.old.nodes(table) and node in self.new.nodes(table)

    def parked(self, side: Side, table: Table, node: DataNode) -> DataNode:
        """Returns the place of a node while clients use the other side."""
        return node if self.is_shared(table, node) else DataNode(node.source, f"diwan_move_{side.name}_{node.table}")


# split:   one database into three others
# plain:   one database without replicas in its configuration into two others
# reshard: two shards into four other databases
# grow:    two shards into four, of which two are in the old databases and keep their broadcast tables
# rename:  one database into three tables in that database
LAYOUTS = ["split", "plain", "reshard", "grow", "rename"]


def create_layout(name: str, servers: Sequence[Shard]) -> Layout:
    old = [Source(servers[number], f"{DATABASE_PREFIX}old_{number}") for number in range(2)]
    new = [Source(servers[number], f"{DATABASE_PREFIX}new_{index}") for index, number in enumerate([1, 0, 1, 0])]
    return {
        "split": Layout(Side("old", old[:1]), Side("new", new[:3])),
        "plain": Layout(Side("old", old[:1], has_replicas=False), Side("new", new[:3:2])),
        "reshard": Layout(Side("old", old), Side("new", new)),
        "grow": Layout(Side("old", old), Side("new", old + new[:2], ["_v2"])),
        "rename": Layout(Side("old", old[:1]), Side("new", old[:1], ["_0", "_1", "_2"])),
    }[name]
