"""Database servers that take a seed's settings, and the proxy's account on them."""

from pathlib import Path
from typing import Any

from db_operations.servers import PASSWORD, Client, Database

from .relay import Relay
from .settings import IS_MYSQL, STATIC, Settings

LOCK_TIMEOUT_S = 30
APPLICATION_PRIVILEGES = "SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, ALTER, INDEX, EXECUTE"
# The further privileges that docs/guides/db.md lists, with their objects.
GRANTS = {"CREATE TEMPORARY TABLES": "bank.*", "SHOW VIEW": "bank.*", "PROCESS": "*.*"}
if IS_MYSQL:
    GRANTS |= dict.fromkeys(["XA_RECOVER_ADMIN", "SESSION_VARIABLES_ADMIN", "REPLICATION CLIENT"], "*.*")
    GRANTS["SELECT"] = "performance_schema.data_lock_waits"
else:
    GRANTS["REPLICA MONITOR"] = "*.*"

Rows = list[tuple[Any, ...]]


def grant_name(privilege: str) -> str:
    """Returns the word by which the guide and the proxy's warnings identify a grant."""
    return "data_lock_waits" if privilege == "SELECT" else privilege


class ConfiguredDatabase(Database):
    """A writable server that restarts only if a static variable changes."""

    def __init__(self, name: str, directory: Path, empty: Path) -> None:
        super().__init__(name, directory)
        self.relay = Relay(self.port)
        self._empty = empty
        self._base_command: list[str] = [*self.command, "--read-only=OFF", "--sync-binlog=1", "--innodb-flush-log-at-trx-commit=1"]
        self._static_options: list[str] = []

    @property
    def primary(self) -> "ConfiguredDatabase":
        """The server itself, because each shard has only one."""
        return self

    def launch(self, settings: Settings) -> None:
        """Starts the server with the static settings, unless it already has them. It does not wait."""
        options = [f"--{name}={settings[name]}" for name in sorted(STATIC - {"log_bin"}) if name in settings]
        if settings["log_bin"] == "OFF":
            options.append("--skip-log-bin")
        if options == self._static_options:
            return

        self.discard()
        self.copy_from(self._empty)
        self.command = self._base_command + options
        self._static_options = options
        self.spawn()

    def discard(self) -> None:
        """Kills the server. The next `launch` starts it with an empty data directory."""
        if self._static_options:
            self.kill()
        self._static_options = []

    def configure(self, settings: Settings, password: str = PASSWORD) -> None:
        """Applies the dynamic settings, and creates an empty database and the account."""
        self.wait_until_ready()
        dynamic = [f"GLOBAL {name} = {value!r}" for name, value in settings.items() if name not in STATIC]
        self.query(
            f"SET GLOBAL innodb_lock_wait_timeout = {LOCK_TIMEOUT_S}, {', '.join(dynamic)}",
            "DROP DATABASE IF EXISTS bank",
            "CREATE DATABASE bank CHARACTER SET utf8mb4",
            "DROP USER IF EXISTS app",
            f"CREATE USER app IDENTIFIED BY '{password}'",
            f"GRANT {APPLICATION_PRIVILEGES} ON bank.* TO app",
            *(f"GRANT {privilege} ON {target} TO app" for privilege, target in GRANTS.items()),
        )

    def root(self) -> Client:
        """Returns a session that sees the stored rows, whatever the server's settings are."""
        client = super().root()
        client(
            "SET autocommit = 1, completion_type = 'NO_CHAIN', sql_select_limit = 18446744073709551615, sql_safe_updates = 0, "
            "sql_auto_is_null = 0, sql_mode = '', wait_timeout = 28800"
        )
        return client

    def query(self, *statements: str) -> Rows:
        root = self.root()
        with root.connection:
            return root(*statements)

    def is_executing(self, marker: str) -> bool:
        """Returns whether the server executes a statement of the proxy's account that contains `marker`."""
        return bool(self.query(f"SELECT 1 FROM information_schema.PROCESSLIST WHERE USER = 'app' AND INFO LIKE '%{marker}%'"))
