"""A client with the habits of real drivers: prepared statements, derived keys and statements in the background."""

import struct
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import datetime
from typing import Any

import pymysql  # type: ignore[import-untyped]
from db_operations.servers import Client
from pymysql.constants import COMMAND, FIELD_TYPE  # type: ignore[import-untyped]

Parameter = int | str | datetime
_threads = ThreadPoolExecutor(16)


def encode(value: Parameter) -> tuple[int, bytes]:
    """Returns the type and the bytes of a parameter in the binary protocol."""
    if isinstance(value, int):
        return FIELD_TYPE.LONGLONG, struct.pack("<q", value)
    if isinstance(value, datetime):
        return FIELD_TYPE.DATETIME, struct.pack("<BHBBBBBI", 11, *value.timetuple()[:6], value.microsecond)
    return FIELD_TYPE.VAR_STRING, struct.pack("<B", len(value.encode())) + value.encode()


class Session(Client):
    @property
    def id(self) -> int:
        """The ID from the handshake, which drivers use in KILL QUERY."""
        return self.connection.thread_id()

    def attempt(self, *statements: str) -> int:
        """Runs the statements until one fails. Returns its error number, or 0."""
        try:
            self(*statements)
        except pymysql.Error as error:
            return error.args[0]
        return 0

    def start(self, *statements: str) -> Future[int]:
        """Runs `attempt` in the background."""
        return _threads.submit(self.attempt, *statements)

    def write(self, sql: str, values: list[Parameter], is_prepared: bool) -> tuple[int, int]:
        """Runs a change with `?` for each value. Returns the number of affected rows and the first generated key."""
        if not is_prepared:
            with self.connection.cursor() as cursor:
                cursor.execute(sql.replace("?", "%s"), values)
                return cursor.rowcount, cursor.lastrowid

        # PyMySQL has no prepared statements, so this uses its packet layer.
        connection: Any = self.connection
        connection._execute_command(COMMAND.COM_STMT_PREPARE, sql)
        statement, columns, parameters = struct.unpack_from("<xIHH", connection._read_packet().get_all_data())
        for count in filter(None, (parameters, columns)):
            for _definition_or_end in range(count + 1):
                connection._read_packet()

        encoded = [encode(value) for value in values]
        header = struct.pack("<IBI", statement, 0, 1) + bytes((len(values) + 7) // 8) + b"\x01"
        types = b"".join(struct.pack("<H", kind) for kind, _ in encoded)
        connection._execute_command(COMMAND.COM_STMT_EXECUTE, header + types + b"".join(data for _, data in encoded))
        response = connection._read_ok_packet()
        connection._execute_command(COMMAND.COM_STMT_CLOSE, struct.pack("<I", statement))
        return response.affected_rows, response.insert_id

    def insert_batch(self, table: str, numbers: list[int], is_prepared: bool) -> list[int]:
        """Inserts rows with one statement, and derives their keys as Connector/J's getGeneratedKeys() does."""
        increment = self.value("/* mysql-connector-j */SELECT  @@session.auto_increment_increment AS auto_increment_increment")
        count, first = self.write(f"insert into `{table}` (`n`) values " + ",".join(["(?)"] * len(numbers)), list(numbers), is_prepared)
        return [first + index * increment for index in range(count)]
