"""A connection that sends raw requests of RocketMQ's remoting protocol."""

import base64
import hmac
import json
import os
import socket
import struct
import time
from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import Any, NamedTuple

TIMEOUT_S = 30
RESPONSE_FLAG = 1
ONE_WAY_FLAG = 2
PULL_HAS_SUBSCRIPTION = 4
TRANSACTION_PREPARED = 4
TRANSACTION_COMMIT = 8
PRODUCER_GROUP = "producers"
CLIENT_ID = "127.0.0.1@1"
# The size, queue offset, position, store time, store host and body length of a message whose hosts have IPv4 addresses.
MESSAGE_HEADER = struct.Struct(">I16xqq20xq8s12xI")


class Code(IntEnum):
    PULL = 11
    QUERY_BY_KEY = 12
    QUERY_OFFSET = 14
    COMMIT_OFFSET = 15
    PUT_TOPIC = 17
    ALL_TOPICS = 21
    UPDATE_BROKER_CONFIG = 25
    OFFSET_BY_TIME = 29
    MAX_OFFSET = 30
    MIN_OFFSET = 31
    EARLIEST_TIME = 32
    VIEW_BY_ID = 33
    HEARTBEAT = 34
    UNREGISTER = 35
    SEND_BACK = 36
    END_TRANSACTION = 37
    CONSUMER_LIST = 38
    CHECK_TRANSACTION = 39
    LOCK = 41
    UNLOCK = 42
    CHECK_CLIENT_CONFIG = 46
    ROUTE = 105
    CLUSTER_INFO = 106
    PUT_GROUP = 200
    TOPIC_STATS = 202
    CONSUMER_CONNECTIONS = 203
    DELETE_GROUP = 207
    CONSUME_STATS = 208
    DELETE_TOPIC = 215
    DELETE_ROUTE = 216
    SEND = 310
    SEND_BATCH = 320
    RESUME_HALF_MESSAGE = 323
    LITE_PULL = 361
    QUERY_ASSIGNMENT = 400
    CREATE_USER = 3001
    CREATE_ACL = 3006
    POP = 200050
    ACK = 200051
    PEEK = 200052
    CHANGE_INVISIBLE_TIME = 200053
    NOTIFICATION = 200054
    BATCH_ACK = 200151


class Message(NamedTuple):
    topic: str
    offset: int
    position: int
    stored_ms: int
    offset_id: str
    body: str
    properties: dict[str, str]


class Frame(NamedTuple):
    code: int
    remark: str
    fields: dict[str, str]
    body: bytes

    def position(self) -> int:
        """Returns the log position in the offset ID of a send's response."""
        return int(self.fields["msgId"][-16:], 16)

    def messages(self) -> list[Message]:
        messages = []
        start = 0
        while start < len(self.body):
            size, offset, position, stored_ms, host, body_length = MESSAGE_HEADER.unpack_from(self.body, start)
            content = self.body[start + MESSAGE_HEADER.size : start + size]
            topic_end = body_length + 1 + content[body_length]
            topic = content[body_length + 1 : topic_end].decode()
            properties = dict(pair.split("\1", 1) for pair in content[topic_end + 2 :].decode().split("\2") if pair)

            offset_id = f"{host.hex()}{position:016x}".upper()
            messages.append(Message(topic, offset, position, stored_ms, offset_id, content[:body_length].decode(), properties))
            start += size
        return messages


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def unique_id() -> str:
    return os.urandom(16).hex().upper()


def subscription(topic: str) -> dict[str, Any]:
    return {"topic": topic, "subString": "*", "expressionType": "TAG", "subVersion": 1, "tagsSet": [], "codeSet": []}


class Connection:
    """Signs its requests if it has an access key. Only one thread may use it."""

    def __init__(self, address: str, key: str = "", secret: str = "") -> None:
        host, port = address.rsplit(":", 1)
        self._socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream = self._socket.makefile("rb")
        self._key = key
        self._secret = secret
        self._last_request_id = 0
        self._responses: dict[int, Frame] = {}
        # The requests that the server has sent while this connection waited for a response.
        self.server_requests: list[Frame] = []

    def close(self) -> None:
        self._stream.close()
        self._socket.close()

    def start(self, code: int, body: object = b"", flag: int = 0, /, **values: object) -> int:
        """Sends a request and returns its ID. A body other than bytes is encoded as JSON."""
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        fields = {name: str(value) for name, value in values.items()}
        if self._key:
            fields["AccessKey"] = self._key
            signed = "".join(value for _, value in sorted(fields.items())).encode() + content
            fields["Signature"] = base64.b64encode(hmac.digest(self._secret.encode(), signed, "sha1")).decode()

        self._last_request_id += 1
        request = {"code": code, "language": "JAVA", "version": 409, "opaque": self._last_request_id, "flag": flag, "extFields": fields}
        header = json.dumps(request).encode()
        self._socket.sendall(struct.pack(">II", 4 + len(header) + len(content), len(header)) + header + content)
        return self._last_request_id

    def response(self, request_id: int) -> Frame:
        while request_id not in self._responses:
            frame_length, header_length = struct.unpack(">II", self._read(8))
            content = self._read(frame_length - 4)
            header = json.loads(content[:header_length])
            frame = Frame(header["code"], header.get("remark") or "", header.get("extFields") or {}, content[header_length:])
            if header["flag"] & RESPONSE_FLAG:
                self._responses[header["opaque"]] = frame
            else:
                self.server_requests.append(frame)
        return self._responses.pop(request_id)

    def call(self, code: int, body: object = b"", /, **fields: object) -> Frame:
        return self.response(self.start(code, body, **fields))

    def require(self, code: int, body: object = b"", /, **fields: object) -> Frame:
        """Sends a request, and raises an OSError unless it succeeds."""
        response = self.call(code, body, **fields)
        if response.code != 0:
            raise OSError(f"request {code}: code {response.code}: {response.remark}")
        return response

    def put_topic(self, topic: str, **fields: object) -> None:
        fields |= {"defaultTopic": "TBW102", "topicFilterType": "SINGLE_TAG", "order": "false"}
        self.require(Code.PUT_TOPIC, topic=topic, readQueueNums=1, writeQueueNums=1, perm=6, **fields)

    def put_group(self, group: str) -> None:
        self.require(Code.PUT_GROUP, {"groupName": group})

    def send(self, topic: str, body: str, **properties: object) -> Frame:
        return self.require(Code.SEND, body.encode(), **_send_fields(topic, properties))

    def start_batch(self, topic: str, bodies: Sequence[str]) -> int:
        content = bytearray()
        for body in map(str.encode, bodies):
            properties = _encode_properties({}).encode()
            content += struct.pack(">I12xI", 22 + len(body) + len(properties), len(body)) + body
            content += struct.pack(">H", len(properties)) + properties
        return self.start(Code.SEND_BATCH, bytes(content), **_send_fields(topic, {}) | {"i": "WAIT\1true\2", "m": "true"})

    def join(self, group: str, topic: str) -> Frame:
        consumer = {"groupName": group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING"}
        return self.call(Code.HEARTBEAT, {"clientID": CLIENT_ID, "consumerDataSet": [{**consumer, "subscriptionDataSet": [subscription(topic)]}]})

    def pull(self, group: str, topic: str, offset: int = 0, code: Code = Code.PULL) -> Frame:
        fields = {"sysFlag": PULL_HAS_SUBSCRIPTION, "subscription": "*", "expressionType": "TAG", "subVersion": 0, "suspendTimeoutMillis": 0}
        return self.call(code, consumerGroup=group, topic=topic, queueId=0, queueOffset=offset, maxMsgNums=32, commitOffset=0, **fields)

    def pop(self, group: str, topic: str, count: int, invisible_ms: int = 60_000, **fields: object) -> Frame:
        fields |= {"pollTime": 0, "bornTime": now_ms(), "initMode": 0, "expType": "TAG", "exp": "*"}
        return self.call(Code.POP, consumerGroup=group, topic=topic, queueId=-1, maxMsgNums=count, invisibleTime=invisible_ms, **fields)

    def commit(self, group: str, topic: str, offset: int) -> Frame:
        return self.call(Code.COMMIT_OFFSET, consumerGroup=group, topic=topic, queueId=0, commitOffset=offset)

    def committed(self, group: str, topic: str, **fields: object) -> Frame:
        return self.call(Code.QUERY_OFFSET, consumerGroup=group, topic=topic, queueId=0, **fields)

    def query(self, topic: str, key: str, **fields: object) -> Frame:
        defaults = {"maxNum": 64, "beginTimestamp": 0, "endTimestamp": now_ms() + 60_000}
        return self.call(Code.QUERY_BY_KEY, topic=topic, key=key, **defaults | fields)

    def max_offset(self, topic: str) -> int:
        return int(self.call(Code.MAX_OFFSET, topic=topic, queueId=0).fields.get("offset", 0))

    def _read(self, length: int) -> bytes:
        content = self._stream.read(length)
        if len(content) < length:
            raise ConnectionError("the server closed the connection")
        return content


def _encode_properties(properties: Mapping[str, object]) -> str:
    return "".join(f"{name}\1{value}\2" for name, value in {"UNIQ_KEY": unique_id(), **properties}.items())


def _send_fields(topic: str, properties: Mapping[str, object]) -> dict[str, object]:
    """Returns the header of a send to queue 0. The protocol abbreviates its names to letters."""
    flags = TRANSACTION_PREPARED if "TRAN_MSG" in properties else 0
    return {"a": PRODUCER_GROUP, "b": topic, "c": "TBW102", "d": 4, "e": 0, "f": flags, "g": now_ms(), "h": 0, "i": _encode_properties(properties)}
