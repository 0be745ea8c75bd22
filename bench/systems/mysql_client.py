"""A client of MySQL's protocol that costs little time, for statements without a result set."""

import hashlib
import socket

USER = "root"
PASSWORD = "diwan"
CAPABILITIES = 0x000AA208
UTF8MB4 = b"\x2d"
COM_QUERY = b"\x03"


def sha1(*parts: bytes) -> bytes:
    return hashlib.sha1(b"".join(parts)).digest()


class Client:
    def __init__(self, port: int, database: str = "bank") -> None:
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._stream = connection.makefile("rwb")

        handshake = self._read_packet()
        salt_start = handshake.index(0, 1) + 5
        salt = handshake[salt_start : salt_start + 8] + handshake[salt_start + 27 : salt_start + 39]
        password_hash = sha1(PASSWORD.encode())
        proof = bytes(left ^ right for left, right in zip(password_hash, sha1(salt, sha1(password_hash)), strict=True))

        login = CAPABILITIES.to_bytes(4, "little") + (1 << 24).to_bytes(4, "little") + UTF8MB4 + bytes(23)
        login += USER.encode() + b"\0" + bytes([len(proof)]) + proof + database.encode() + b"\0mysql_native_password\0"
        self._write_packet(1, login)
        self._stream.flush()
        self.receive(1)

    def close(self) -> None:
        self._stream.close()

    def send(self, *statements: str) -> None:
        for sql in statements:
            self._write_packet(0, COM_QUERY + sql.encode())
        self._stream.flush()

    def receive(self, count: int) -> None:
        for _ in range(count):
            if (response := self._read_packet())[:1] != b"\0":
                raise RuntimeError(f"a request has failed: {response!r}")

    def execute(self, *statements: str) -> None:
        self.send(*statements)
        self.receive(len(statements))

    def _write_packet(self, sequence: int, payload: bytes) -> None:
        self._stream.write(len(payload).to_bytes(3, "little") + bytes([sequence]) + payload)

    def _read_packet(self) -> bytes:
        return self._stream.read(int.from_bytes(self._stream.read(4)[:3], "little"))
