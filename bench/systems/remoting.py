"""A client of RocketMQ's remoting protocol."""

import json
import socket
import struct

from testkit import LOOPBACK

RESPONSE_FLAG = 1


class RemotingClient:
    """One connection to a broker or a name server. It does not decode messages, so that it costs little CPU time."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection((LOOPBACK, port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = self._socket.makefile("rb")

    def request(self, code: int, fields: dict[str, object], body: bytes = b"") -> bytes:
        text_fields = {name: str(value) for name, value in fields.items()}
        header = json.dumps({"code": code, "language": "JAVA", "version": 475, "opaque": 1, "flag": 0, "extFields": text_fields}).encode()
        self._socket.sendall(struct.pack(">II", 4 + len(header) + len(body), len(header)) + header + body)

        while True:
            frame_bytes, header_bytes = struct.unpack(">II", self._input.read(8))
            response = json.loads(self._input.read(header_bytes))
            content = self._input.read(frame_bytes - 4 - header_bytes)
            if response["flag"] & RESPONSE_FLAG:
                break

        if response["code"] != 0:
            raise OSError(f"request {code}: code {response['code']}: {response.get('remark')}")
        return content
