"""Removes from a result what differs between two runs on the same server."""

import json
import re
from collections.abc import Mapping

from .driver import Json

# The order of any other list of objects is not specified.
ORDERED_LISTS = {"allVersions", "versionDetails", "tools", "skills", "history", "events"}
# These numbers are counters of the server or ports of the client. Only their presence is compared.
COUNTERS = {"id", "lastRefTime", "remotePort", "clientPort"}
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
CONNECTION_ID = re.compile(r"\d+_127\.0\.0\.1[_:]\d+")
TIME = re.compile(r"\d{4}-\d\d-\d\d([T ])\d\d:\d\d:\d\d(\.\d+)?")
EPOCH_MS = range(10**12, 10**13)


def normalise(value: Json, aliases: Mapping[str, str], key: str = "") -> Json:
    """Drops null fields, sorts lists, and replaces times and IDs. `aliases` gives names to IDs that the server chose."""
    if isinstance(value, dict):
        fields = {normalise(name, aliases): normalise(field, aliases, name) for name, field in value.items() if field is not None}
        return dict(sorted(fields.items()))
    if isinstance(value, list):
        items = [normalise(item, aliases) for item in value]
        return items if key in ORDERED_LISTS else sorted(items, key=_sort_key)
    if key in COUNTERS and str(value).isdigit() and int(value) > 0:
        return "<number>"
    if key == "opType":
        # Derby pads this column with spaces, and MySQL does not.
        return value.rstrip()
    if isinstance(value, str):
        for text, alias in aliases.items():
            value = value.replace(text, f"<{alias}>")
        value = UUID.sub("<uuid>", value)
        value = CONNECTION_ID.sub("<connection>", value)
        return TIME.sub(lambda match: f"<date>{match[1]}<time>{'.<fraction>' if match[2] else ''}", value)
    if isinstance(value, int) and value in EPOCH_MS:
        return "<epoch ms>"
    return value


def _sort_key(item: Json) -> tuple[str, str]:
    """Sorts by identity first, so that a difference in another field does not change the order."""
    names = ("dataId", "name", "serviceName", "namespace", "groupName", "group", "ip", "address", "port", "url")
    identity = [item.get(name) for name in names] if isinstance(item, dict) else []
    return json.dumps(identity), json.dumps(item)


def types_only(value: Json) -> Json:
    """Keeps the structure of a result whose values describe the server's process. A list is reduced to its first item."""
    if isinstance(value, dict):
        return {name: types_only(field) for name, field in value.items() if field is not None}
    if isinstance(value, list):
        return [types_only(item) for item in value[:1]]
    return f"<{type(value).__name__}>"
