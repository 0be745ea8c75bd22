"""Replaces the values that vary between runs with their shapes and their relations to a scenario's sends.

No field is dropped. A value that has no known shape stays as it is, and is therefore compared exactly.
"""

import base64
import json
import re
import socket
import time
from collections import defaultdict
from collections.abc import Collection
from typing import Any

from remoting import now_ms

from .systems import System

_ID = re.compile(r"\b[0-9A-F]{32,56}\b")
_ADDRESS = re.compile(r"\b(\d+\.\d+\.\d+\.\d+):\d+\b")
_TIME = re.compile(r"\b\d{13}\b")
_UUID = re.compile(r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b")
# A time in a wrong zone is further from the present than this.
_TIME_DISTANCE_MS_MAX = 20 * 60_000
_OFFSET_ID_LENGTH = 32

_POSITIONS = {"commitLogOffset", "preparedTransactionOffset", "physicOffset", "indexLastUpdatePhyoffset"}
_SIZES = {"storeSize", "physicSize"}
_MEASUREMENTS = {"consumeTps", "topicPutTps", "spentTimeMills"}


class Shapes:
    """The known values of one scenario on one system. A message is identified by its property `label`."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._names: dict[str, str] = {}
        self._positions: dict[int, str] = {}
        self._events: dict[str, list[tuple[int, str]]] = defaultdict(list)

    def name(self, value: object, name: str) -> None:
        """Registers an ID or a time, unless it already has a name."""
        self._names.setdefault(str(value), f"<{name}>")

    def name_offset_id(self, offset_id: str, label: str) -> None:
        if len(offset_id) == _OFFSET_ID_LENGTH:
            self.name(offset_id, f"offset ID of {label}, at {self._host_of(offset_id)}")
            self._positions.setdefault(int(offset_id[16:], 16), label)

    def mark(self, label: str, event: str) -> None:
        """Adds an event to the history of a message. The message's times are described by the last event before them."""
        # The pauses give the event a millisecond of its own.
        time.sleep(0.002)
        self._events[label].append((now_ms(), event))
        time.sleep(0.002)

    def describe(self, value: Any, varying: Collection[str] = ()) -> Any:
        """The fields in `varying` count the messages of all scenarios, so only their sign is kept."""
        if isinstance(value, list):
            return [self.describe(item, varying) for item in value]
        if isinstance(value, dict):
            fields = {self._describe_text(name): self._describe_field(name, value, varying) for name in value}
            label = _label_in(value)
            return json.loads(re.sub(rf"of {label}\b", "of this message", json.dumps(fields))) if label else fields
        if isinstance(value, str):
            return self._describe_text(value)
        if isinstance(value, int) and _is_time(value):
            return self._names.get(str(value), "<a time>")
        return value

    def _describe_field(self, name: str, fields: dict[str, Any], varying: Collection[str]) -> Any:
        value = fields[name]
        if name in _MEASUREMENTS or name in varying:
            return "<not negative>" if re.fullmatch(r"\d[\d.eE-]*", str(value)) else value
        if name == "random":
            return "<the client's own generator>"
        if name == "recallHandle" and value:
            return self._describe_text(base64.urlsafe_b64decode(value).decode())
        if name in _SIZES and value > 0:
            return "<a size>"
        if name in _POSITIONS and value > 0:
            return f"<position of {self._positions.get(value, 'another entry')}>"
        if name in ("bornTimestamp", "storeTimestamp") and _is_time(value):
            return self._describe_message_time(value, _label_in(fields))
        if name == "properties" and value and "queueOffset" in fields:
            return self.describe(_with_relative_properties(value, fields["queueOffset"]), varying)
        return self.describe(value, varying)

    def _describe_message_time(self, time_ms: int, label: str) -> str:
        earlier = [event for event in self._events[label] if event[0] <= time_ms]
        return f"<after {max(earlier)[1]}>" if earlier else "<before the send>"

    def _describe_text(self, text: str) -> str:
        text = _ID.sub(lambda found: self._describe_id(found[0]), text)
        text = _ADDRESS.sub(lambda found: f"<{self._describe_address(found[0])}>", text)
        text = _TIME.sub(lambda found: str(self.describe(int(found[0]))), text)
        text = _UUID.sub(lambda found: self._names.get(found[0], "<a UUID>"), text)
        # The clients of different systems share a JVM, so their instance names differ.
        return text.replace(f"@{self._system.name}-", "@")

    def _describe_id(self, identifier: str) -> str:
        if identifier in self._names:
            return self._names[identifier]
        if len(identifier) != _OFFSET_ID_LENGTH or self._host_of(identifier) != "a running broker":
            return "<another ID>"

        label = self._positions.get(int(identifier[16:], 16))
        return f"<offset ID of {label}, at another running broker>" if label else "<offset ID of another entry, at a running broker>"

    def _host_of(self, offset_id: str) -> str:
        return self._describe_address(f"{socket.inet_ntoa(bytes.fromhex(offset_id[:8]))}:{int(offset_id[8:16], 16)}")

    def _describe_address(self, address: str) -> str:
        if address in self._system.brokers:
            return "a running broker"
        if address == self._system.name_server:
            return "the name server"
        if address in self._system.stopped_brokers:
            return "a stopped broker"

        ip, _, port = address.partition(":")
        return "a client's connection" if ip in self._system.client_ips and port != "0" else address


def _label_in(fields: dict[str, Any]) -> str:
    """Returns the label of a message, or an empty string for another object."""
    return str((fields.get("properties") or {}).get("label", ""))


def _is_time(value: int) -> bool:
    return abs(value - now_ms()) < _TIME_DISTANCE_MS_MAX


def _with_relative_properties(properties: dict[str, str], queue_offset: int) -> dict[str, str]:
    relative = dict(properties)
    # The end of the queue depends on the moment of the pull.
    if int(properties.get("MAX_OFFSET", -1)) > queue_offset:
        relative["MAX_OFFSET"] = "<beyond this message>"

    # The fourth word of a receipt is an internal queue, which the broker chooses in turn.
    words = properties.get("POP_CK", "").split(" ")
    if len(words) > 3 and words[3].isdigit():
        relative["POP_CK"] = " ".join([*words[:3], "<a number>", *words[4:]])
    return relative
