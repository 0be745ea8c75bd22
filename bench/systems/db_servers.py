"""The databases and the proxies of the database proxy's benchmark."""

import getpass
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from runner import BENCH
from runner.benchmark import Run
from runner.processes import output_of
from testkit import free_port, free_ports

from .mysql_client import PASSWORD, USER

DATABASE_PORTS = [3411, 3412, 3413, 3414]
SORTED_SHARDS = 8
JDBC_OPTIONS = "useSSL=false&allowPublicKeyRetrieval=true&useServerPrepStmts=true&cachePrepStmts=true&prepStmtCacheSize=8192"


class Layout(NamedTuple):
    # Each is `PORT/DATABASE`.
    sources: list[str]
    sharded_tables: list[str]


SINGLE = Layout([f"{DATABASE_PORTS[0]}/bank"], [])
SHARDED = Layout([f"{port}/part" for port in DATABASE_PORTS], ["sbtest1", "account"])
SORTED = Layout([f"{DATABASE_PORTS[0]}/part_{shard}" for shard in range(SORTED_SHARDS)], ["big"])


class Proxy(NamedTuple):
    port: int
    pid: int
    admin: str = ""


def client_command(port: int, database: str, sql: str) -> list[str]:
    return ["mariadb", "--no-defaults", "-h", "127.0.0.1", "-P", str(port), "-u", USER, f"-p{PASSWORD}", "-N", "--quick", database, "-e", sql]


def start_databases(run: Run, ports: Sequence[int] = DATABASE_PORTS, further_settings: Sequence[str] = ()) -> None:
    """Starts MariaDB servers that sync at every commit."""
    for number, port in enumerate(ports, 1):
        directory = run.directory()
        common = ["--no-defaults", f"--datadir={directory}/data", f"--user={getpass.getuser()}"]
        output_of("mariadb-install-db", *common, "--skip-test-db", "--auth-root-authentication-method=normal")
        settings = [f"--socket={directory}/socket", f"--server-id={number}", "--innodb-buffer-pool-size=128M", "--max-connections=2000"]
        run.start(f"database {number}", ["mariadbd", *common, "--bind-address=127.0.0.1", f"--port={port}", *settings, *further_settings], [port])

        names = ["bank", "part", *(f"part_{shard}" for shard in range(SORTED_SHARDS))]
        sql = f"ALTER USER root@localhost IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON *.* TO root@'127.0.0.1' IDENTIFIED BY '{PASSWORD}'"
        sql += "".join(f"; CREATE DATABASE {name}" for name in names)
        output_of("mariadb", "--no-defaults", f"--socket={directory}/socket", "-u", "root", "-e", sql)


def format_rules(layout: Layout) -> str:
    """Returns ShardingSphere's configuration, which both proxies read."""
    text = "dataSources:\n"
    for number, source in enumerate(layout.sources):
        text += f"  ds_{number}:\n    url: jdbc:mysql://127.0.0.1:{source}?{JDBC_OPTIONS}\n    username: {USER}\n    password: {PASSWORD}\n"
        text += "    maxPoolSize: 64\n    minPoolSize: 1\n"
    if not layout.sharded_tables:
        return text + "rules: []\n"

    count = len(layout.sources)
    text += "rules:\n- !SHARDING\n  tables:\n"
    text += "".join(f"    {table}:\n      actualDataNodes: ds_${{0..{count - 1}}}.{table}\n" for table in layout.sharded_tables)
    text += "  defaultDatabaseStrategy:\n    standard:\n      shardingColumn: id\n      shardingAlgorithmName: by_id\n"
    return text + f"  shardingAlgorithms:\n    by_id:\n      type: MOD\n      props:\n        sharding-count: {count}\n"


def write_diwan_configuration(run: Run, layout: Layout) -> Path:
    config = run.directory() / "diwan.yaml"
    users = f"authority:\n  users:\n  - user: {USER}@%\n    password: {PASSWORD}\n    admin: true\n"
    config.write_text(f"databaseName: bank\n{format_rules(layout)}{users}")
    return config


def start_diwan(run: Run, layout: Layout, *options: str) -> Proxy:
    port, admin_port = free_ports(2)
    admin = f"127.0.0.1:{admin_port}"
    config = write_diwan_configuration(run, layout)

    command = [run.program("diwan"), "db", "--config", config, "--data", run.directory(), "--listen", f"127.0.0.1:{port}", "--admin", admin]
    return Proxy(port, run.start("diwan db", [*command, *options], [port, admin_port]).pid, admin)


def start_haproxy(run: Run) -> Proxy:
    port = free_port()
    config = run.directory() / "haproxy.cfg"
    config.write_text(
        "global\n  nbthread 1\n  maxconn 4096\ndefaults\n  mode tcp\n  timeout connect 5s\n  timeout client 1h\n  timeout server 1h\n"
        f"listen relay\n  bind 127.0.0.1:{port}\n  server one 127.0.0.1:{DATABASE_PORTS[0]}\n"
    )
    return Proxy(port, run.start("HAProxy", ["haproxy", "-db", "-f", config], [port]).pid)


def start_shardingsphere(run: Run, layout: Layout) -> Proxy:
    port = free_port()
    directory = run.directory()
    (directory / "config-bank.yaml").write_text(f"schemaName: bank\n{format_rules(layout)}")
    (directory / "server.yaml").write_text(
        f"rules:\n  - !AUTHORITY\n    users:\n      - {USER}@%:{PASSWORD}\n    provider:\n      type: ALL_PRIVILEGES_PERMITTED\n"
        "  - !TRANSACTION\n    defaultType: XA\n    providerType: Atomikos\n"
        "props:\n  proxy-mysql-default-version: 10.11.19\n  proxy-frontend-database-protocol-type: MySQL\n"
    )
    # Without this file, it logs every packet.
    (directory / "logback.xml").write_text('<configuration><root level="WARN"/></configuration>')

    java = ["java", "-Xmx512m", "-Xms256m", "-cp", f"{directory}:{BENCH}/shardingsphere/target/lib/*"]
    return Proxy(port, run.start("ShardingSphere", [*java, "org.apache.shardingsphere.proxy.Bootstrap", port, directory], [port]).pid)
