"""Replicated MySQL or MariaDB servers, and the procedures with which an operator changes their roles.

The servers are MariaDB, unless MYSQL_PROGRAMS names the directory of MySQL's programs.
"""

import contextlib
import getpass
import os
import shutil
import subprocess
from pathlib import Path

import pymysql
from testkit import TIMEOUT_S, Server, eventually, free_port

MYSQL_PROGRAMS = os.environ.get("MYSQL_PROGRAMS")
PASSWORD = "secret"

if MYSQL_PROGRAMS:
    PROGRAM = f"{MYSQL_PROGRAMS}/mysqld"
    DUMP_PROGRAM = f"{MYSQL_PROGRAMS}/mysqldump"
    OPTIONS = """--mysqlx=OFF --performance-schema=OFF --innodb-redo-log-capacity=8M --gtid-mode=ON --enforce-gtid-consistency --skip-replica-start
        --plugin-load=semisync_source.so;semisync_replica.so --rpl-semi-sync-replica-enabled --rpl-semi-sync-source-timeout=600000"""
    GRANTS = "XA_RECOVER_ADMIN, REPLICATION CLIENT"
    SEMI_SYNC = "rpl_semi_sync_source"
else:
    PROGRAM = "mariadbd"
    DUMP_PROGRAM = "mariadb-dump"
    OPTIONS = """--innodb-log-file-size=8M --log-slave-updates --binlog-format=ROW --skip-slave-start
        --rpl-semi-sync-slave-enabled --rpl-semi-sync-master-timeout=600000 --rpl-semi-sync-master-wait-point=AFTER_SYNC"""
    GRANTS = "REPLICA MONITOR"
    SEMI_SYNC = "rpl_semi_sync_master"


class Client:
    def __init__(self, port, user="app", password=PASSWORD, database="bank"):
        self.connection = pymysql.connect(
            host="127.0.0.1", port=port, user=user, password=password, database=database, autocommit=True, read_timeout=TIMEOUT_S, ssl_disabled=True
        )

    def __call__(self, *statements):
        """Runs the statements, and returns the rows of the last one."""
        with self.connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return list(cursor.fetchall())

    def value(self, sql):
        return self(sql)[0][0]

    def error(self, sql):
        try:
            rows = self(sql)
        except pymysql.Error as error:
            return str(error)
        raise AssertionError(f"WRONG: {sql} has succeeded with {rows}")


def create_empty(directory):
    if MYSQL_PROGRAMS:
        shutil.copytree(Path(MYSQL_PROGRAMS).parent / "empty", directory)
        return

    options = ["--auth-root-authentication-method=normal", "--skip-test-db", "--innodb-log-file-size=8M"]
    options += [f"--datadir={directory}", f"--tmpdir={directory.parent}", f"--user={getpass.getuser()}"]
    subprocess.run(["mariadb-install-db", "--no-defaults", *options], check=True, capture_output=True)


class Database(Server):
    """A server that is read-only after each start."""

    def __init__(self, name, directory, further_options=""):
        self.port = free_port()
        self.data = directory / name / "data"
        self.data.parent.mkdir()

        options = f"""--no-defaults --user={getpass.getuser()} --bind-address=127.0.0.1 --port={self.port} --server-id={self.port} --read-only
            --log-bin=binlog --relay-log=relay --sync-binlog=0 --innodb-flush-log-at-trx-commit=2 --innodb-doublewrite=OFF
            --innodb-buffer-pool-size=32M --innodb-lock-wait-timeout=5 {OPTIONS} {further_options}"""
        paths = [f"--datadir={self.data}", f"--tmpdir={self.data.parent}", f"--socket={self.data.parent}/socket"]
        super().__init__(name, [PROGRAM, *options.split(), *paths], [self.port])

    def copy_from(self, directory):
        shutil.rmtree(self.data, ignore_errors=True)
        shutil.copytree(directory, self.data, ignore=shutil.ignore_patterns("auto.cnf"))

    def root(self):
        return Client(self.port, "root", "", None)

    def follow(self, primary):
        if MYSQL_PROGRAMS:
            change = f"CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT={primary.port}, SOURCE_USER='root', SOURCE_AUTO_POSITION=1"
        else:
            self.root()("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
            change = f"CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={primary.port}, MASTER_USER='root', MASTER_USE_GTID=slave_pos"
        self.root()(change, "START REPLICA")

    def replica_status(self):
        with self.root().connection.cursor(pymysql.cursors.DictCursor) as cursor:
            cursor.execute("SHOW REPLICA STATUS")
            return cursor.fetchone()

    def lag_s(self):
        return self.replica_status()["Seconds_Behind_Source" if MYSQL_PROGRAMS else "Seconds_Behind_Master"] or 0

    def written_position(self):
        return self.root().value("SELECT @@gtid_executed" if MYSQL_PROGRAMS else "SELECT @@gtid_binlog_pos")

    def received_position(self):
        self.root()("STOP REPLICA IO_THREAD")
        return self.replica_status()["Retrieved_Gtid_Set" if MYSQL_PROGRAMS else "Gtid_IO_Pos"]

    def wait_until_applied(self, position):
        function = "WAIT_FOR_EXECUTED_GTID_SET" if MYSQL_PROGRAMS else "MASTER_GTID_WAIT"
        is_applied = self.root().value(f"SELECT {function}('{position}', {TIMEOUT_S / 2})") == 0
        assert is_applied, f"WRONG: {self.name} does not replicate: {self.replica_status()['Last_SQL_Error']}"

    def disconnect_proxies(self):
        root = self.root()
        listed = "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'app'"
        connections = set(root(listed))
        for (connection,) in connections:
            with contextlib.suppress(pymysql.Error):
                root(f"KILL {connection}")
        eventually("the connections have closed", lambda: connections.isdisjoint(root(listed)))


class Shard:
    """A primary and its replica."""

    def __init__(self, name, directory, empty, further_options=""):
        self.name = name
        self.members = [Database(f"{name}_{letter}", directory, further_options) for letter in "ab"]
        self.primary, self.replica = self.members
        for member in self.members:
            member.copy_from(empty)
        self.start()

        self.primary.root()(
            "CREATE DATABASE bank",
            f"CREATE USER app IDENTIFIED BY '{PASSWORD}'",
            "GRANT ALL ON bank.* TO app",
            f"GRANT PROCESS, RELOAD, {GRANTS} ON *.* TO app",
        )
        self.synchronise()

    def start(self):
        for member in self.members:
            member.spawn()
        for member in self.members:
            member.wait_until_ready()

        self.replica.follow(self.primary)
        self.primary.root()("SET GLOBAL read_only = OFF")

    def synchronise(self):
        self.replica.wait_until_applied(self.primary.written_position())

    def enable_semi_sync(self):
        """Makes the primary acknowledge only what the replica has received."""
        self.primary.root()(f"SET GLOBAL {SEMI_SYNC}_enabled = ON")
        self.replica.root()("STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
        acknowledged = f"SHOW GLOBAL STATUS LIKE '{SEMI_SYNC}_yes_tx'"
        eventually("the replica acknowledges", lambda: int(self.primary.root()(acknowledged)[0][1]) > 0)
        self.synchronise()

    def promote(self):
        self.replica.root()("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = OFF")
        self.primary, self.replica = self.replica, self.primary

    def rebuild_replica(self):
        """Replaces a former primary, which may have diverged, with a cold copy of its successor."""
        self.replica.kill()
        self.primary.stop()
        self.replica.copy_from(self.primary.data)
        self.start()
