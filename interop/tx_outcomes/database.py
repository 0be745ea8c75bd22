"""A MariaDB or MySQL server with the six databases of the bank: a debit and a credit side for each mode."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Protocol

import pymysql  # type: ignore[import-untyped]
from namespaces import ROUTER_IP
from testkit import TIMEOUT_S, Server

from .plan import Mode

ADDRESS = f"{ROUTER_IP}:3306"
USER = "bank"
DATABASES = [f"{mode}_{side}" for mode in Mode for side in ("debit", "credit")]

_TABLES = [
    # Seata skips the undo of a row that equals its old image. `changed_by` keeps opposite amounts from causing that.
    "account (name VARCHAR(40) PRIMARY KEY, balance BIGINT NOT NULL, changed_by VARCHAR(40) NOT NULL)",
    "entry (transfer VARCHAR(40) PRIMARY KEY, account VARCHAR(40) NOT NULL, amount BIGINT NOT NULL)",
]
_AT_TABLES = [
    """undo_log (branch_id BIGINT NOT NULL, xid VARCHAR(128) NOT NULL, context VARCHAR(128) NOT NULL, rollback_info LONGBLOB NOT NULL,
        log_status INT NOT NULL, log_created DATETIME(6) NOT NULL, log_modified DATETIME(6) NOT NULL, UNIQUE KEY (xid, branch_id))""",
]
_TCC_TABLES = [
    "reservation (transfer VARCHAR(40) PRIMARY KEY, account VARCHAR(40), amount BIGINT, state VARCHAR(10))",
    "obstacle (transfer VARCHAR(40) PRIMARY KEY, delay_ms INT, fails BOOLEAN)",
    "phase_two_call (id INT AUTO_INCREMENT PRIMARY KEY, transfer VARCHAR(40), instance INT)",
]
_OPTIONS = f"""--no-defaults --user=root --bind-address={ROUTER_IP} --skip-name-resolve --skip-log-bin --max-connections=1000
    --innodb-flush-log-at-trx-commit=0 --innodb-doublewrite=OFF --innodb-buffer-pool-size=32M --innodb-lock-wait-timeout=4
    --transaction-isolation=READ-COMMITTED"""


class Sql(Protocol):
    def __call__(self, statement: str, *values: object) -> list[Any]: ...


class Database(Server):
    def __init__(self, kind: str, directory: Path, mysql_prefix: Path) -> None:
        data = directory / "database"
        self._socket = directory / "socket"
        paths = [f"--datadir={data}", f"--tmpdir={directory}"]

        if kind == "mysql":
            shutil.copytree(mysql_prefix / "empty", data)
            program = str(mysql_prefix / "bin/mysqld")
            options = ["--mysqlx=OFF", "--performance-schema=OFF", "--innodb-redo-log-capacity=8M"]
        else:
            program = "mariadbd"
            options = ["--innodb-log-file-size=8M"]
            install = ["mariadb-install-db", "--no-defaults", "--user=root", "--auth-root-authentication-method=normal", "--skip-test-db"]
            subprocess.run([*install, *paths, *options], check=True, capture_output=True)

        command = [program, *_OPTIONS.split(), *options, *paths, f"--socket={self._socket}"]
        super().__init__(kind, command, ready=self._responds, log_path=directory / "database.log")

    def create_schema(self) -> None:
        with self.transaction() as sql:
            sql(f"CREATE USER {USER}")
            sql(f"GRANT ALL ON *.* TO {USER}")
            for name in DATABASES:
                sql(f"CREATE DATABASE {name}")
                for table in _TABLES + {"at": _AT_TABLES, "xa": [], "tcc": _TCC_TABLES}[name.partition("_")[0]]:
                    sql(f"CREATE TABLE {name}.{table}")

    @contextlib.contextmanager
    def transaction(self, database: str | None = None) -> Iterator[Sql]:
        """Yields a function that runs a statement and returns its rows. Commits at the end of the block."""
        connection = pymysql.connect(
            unix_socket=str(self._socket),
            user="root",
            database=database,
            ssl_disabled=True,
            init_command=f"SET innodb_lock_wait_timeout = {TIMEOUT_S:.0f}",
        )
        with connection, connection.cursor() as cursor:

            def run(statement: str, *values: object) -> list[Any]:
                cursor.execute(statement, values or None)
                return list(cursor.fetchall())

            yield run
            connection.commit()

    def _responds(self) -> bool:
        with contextlib.suppress(pymysql.Error), self.transaction():
            return True
        return False
