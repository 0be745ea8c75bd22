"""Makes the calls of one area, and records their results under stable names."""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from urllib.parse import urlencode

from testkit import http_request, poll

from .driver import Driver, Json
from .normalise import normalise

ADDRESS = "127.0.0.1:8848"
CONSOLE_ADDRESS = "127.0.0.1:8080"
ADMINISTRATOR = "nacos"
PASSWORD = "interop-secret"

READ_PREFIXES = ("get", "list", "select", "query", "search", "check")
# Nacos delays the push of a changed service by 0.5 s, and the AI client polls every 0.2 s.
SETTLE_S = 1.3
RETRY_TIMEOUT_S = 3.0
# Diwan keeps the instances of a closed connection for 5.5 s.
DISCONNECT_TIMEOUT_S = 10.0
CLIENT_DISCONNECTED = -401

View = Callable[[Json], Json]


def whole(value: Json) -> Json:
    return value


@dataclass
class Run:
    """The calls on one server.

    With `is_expected`, a read is repeated until it has the expected result. Without it, a read waits for `SETTLE_S`.
    """

    driver: Driver
    is_nacos: bool
    is_expected: Callable[[str, Json], bool] | None
    results: dict[str, Json] = field(default_factory=dict)
    raw_results: dict[str, Json] = field(default_factory=dict)
    called: set[str] = field(default_factory=set)


class Client:
    """A Java client, whose methods are attributes.

    A call returns the raw value, or None after an exception. The keyword `view` selects the part that is recorded.
    """

    def __init__(self, trial: "Trial", name: str) -> None:
        self._trial = trial
        self._name = name

    def __getattr__(self, method: str) -> Callable[..., Json]:
        return partial(self._trial.call, self._name, method)

    def part(self, accessor: str) -> "Client":
        self._trial.call(self._name, accessor)
        return Client(self._trial, f"{self._name}.{accessor}")


class Trial:
    """One area. It has its own namespace, and its results do not depend on the other areas."""

    def __init__(self, run: Run, area: str) -> None:
        self.run = run
        self.area = area
        self.namespace = f"interop-{area}"
        self._case = ""
        self._aliases: dict[str, str] = {}
        self._events_seen: dict[str, int] = {}
        self._open_clients: dict[str, str] = {}
        self._client_count = 0
        self._last_write = 0.0
        self._retry_deadline = 0.0

        credentials = {"username": ADMINISTRATOR, "password": PASSWORD}
        self._token = _send("POST", "/nacos/v3/auth/user/login", credentials)[1]["accessToken"]
        self.prepare("POST", "/v3/admin/core/namespace", namespaceId=self.namespace, namespaceName=area)

    def case(self, name: str) -> None:
        """Names the situation of the following calls."""
        self._case = name

    def alias(self, value: Json, name: str) -> None:
        if isinstance(value, str):
            self._aliases[value] = name

    def client(self, api: str, user: str | None = ADMINISTRATOR, **overrides: str) -> Client:
        self._client_count += 1
        name = f"{self.area} {self._client_count}"
        properties = {"serverAddr": ADDRESS, "namespace": self.namespace}
        properties |= {"nacosAiMcpServerCacheUpdateInterval": "200", "nacosAiAgentCardCacheUpdateInterval": "200"}
        if user:
            properties |= {"username": user, "password": PASSWORD}
        self.run.driver.send("open", name=name, api=api, properties=properties | overrides)
        self._open_clients[name] = api
        return Client(self, name)

    def close(self) -> None:
        for name in self._open_clients:
            for spelling in ("shutDown", "shutdown"):
                self.run.driver.send("call", name=name, method=spelling, arguments=[])

    def call(self, client: str, method: str, *arguments: Json, view: View = whole, error_view: View = whole) -> Json:
        def send() -> tuple[str, Json, Json]:
            request = partial(self.run.driver.send, "call", name=client, method=method, arguments=arguments)
            response = poll(request, _was_connected, timeout_s=RETRY_TIMEOUT_S)
            signature = response.get("signature", "")
            self.run.called.add(signature)
            if error := response.get("error"):
                return signature, {"error": error_view({"class": error["class"], "code": error.get("code")})}, response
            return signature, {"value": None if response.get("value") is None else view(response["value"])}, response

        is_read = method.startswith(READ_PREFIXES)
        response = self._observe(send, is_read)
        if method.lower() == "shutdown":
            self._open_clients.pop(client, None)
            self._retry_deadline = time.monotonic() + DISCONNECT_TIMEOUT_S
        elif not is_read and self._open_clients.get(client, "").startswith("Ai"):
            self._wait_for_cache()
        return response.get("value")

    def events(self, listener: Json, view: View = whole, is_ordered: bool = True) -> None:
        """Records the events that a listener has received since the last time."""
        name = listener["@callback"]
        seen = self._events_seen.get(name, 0)

        def read() -> tuple[str, Json, Json]:
            events = self.run.driver.send("events", name=name)[seen:]
            return f"{listener['kind']} events", {"events" if is_ordered else "eventSet": list(map(view, events))}, events

        self._events_seen[name] = seen + len(self._observe(read, is_read=True))

    def http(self, method: str, path: str, view: View = whole, **parameters: Json) -> Json:
        """Records a request of the administrator. The text of an error is not compared."""

        def send() -> tuple[str, Json, Json]:
            status, body = _send(method, f"/nacos{path}", parameters, self._token)
            envelope = body if isinstance(body, dict) else {}
            data = view(envelope["data"]) if envelope.get("code") == 0 and envelope.get("data") is not None else None
            return f"{method} {path}", {"status": status, "code": envelope.get("code"), "data": data}, {"request": parameters, "body": body}

        body = self._observe(send, is_read=method == "GET")["body"]
        if method != "GET":
            self._wait_for_cache()
        return body.get("data") if isinstance(body, dict) and body.get("code") == 0 else None

    def observe(self, what: str, read: Callable[[], Json]) -> Json:
        """Records the result of a function that can be repeated."""

        def send() -> tuple[str, Json, Json]:
            value = read()
            return what, {"value": value}, value

        return self._observe(send, is_read=True)

    def prepare(self, method: str, path: str, **parameters: Json) -> Json:
        """Sends a request of the administrator that must succeed, and is not recorded."""
        status, body = _send(method, f"/nacos{path}", parameters, self._token)
        assert status == 200, f"WRONG: {method} {path}: status {status}: {body}"
        if method != "GET":
            self.mark_change()
        return body

    def add_user(self, name: str, resource: str | None = None, action: str = "r") -> None:
        """`resource` is `GROUP:NAME` in the area's namespace."""
        self.prepare("POST", "/v3/auth/user", username=name, password=PASSWORD)
        if resource:
            self.prepare("POST", "/v3/auth/role", username=name, role=name)
            self.prepare("POST", "/v3/auth/permission", role=name, resource=f"{self.namespace}:{resource}", action=action)

    def mark_change(self) -> None:
        self._last_write = time.monotonic()
        self._retry_deadline = self._last_write + RETRY_TIMEOUT_S

    def wait_for_stray_events(self) -> None:
        """Precedes a check that nothing has happened, which would otherwise succeed too early."""
        time.sleep(max(0.0, self._last_write + SETTLE_S - time.monotonic()))

    def _wait_for_cache(self) -> None:
        # Nacos validates a change of an MCP server or an agent against a cache, which it updates asynchronously.
        if self.run.is_nacos:
            time.sleep(0.15)

    def _observe(self, send: Callable[[], tuple[str, Json, Json]], is_read: bool) -> Json:
        is_expected = self.run.is_expected
        if is_read and not is_expected:
            self.wait_for_stray_events()

        while True:
            what, result, raw = send()
            if not what:
                return raw
            name = self._unused_name(what)
            result = normalise(result, self._aliases)
            if not is_read or not is_expected or is_expected(name, result) or time.monotonic() > self._retry_deadline:
                break
            time.sleep(0.1)

        if not is_read:
            self.mark_change()
        self.run.results[name] = result
        self.run.raw_results[name] = raw
        return raw

    def _unused_name(self, what: str) -> str:
        first = f"{self.area} | {self._case} | {what}"
        name = first
        number = 1
        while name in self.run.results:
            number += 1
            name = f"{first} #{number}"
        return name


def _was_connected(response: Json) -> bool:
    """After an error, the client checks its connection, and meanwhile fails calls without sending them."""
    error = response.get("error", {})
    return error.get("code") != CLIENT_DISCONNECTED and "connection is unavailable" not in (error.get("message") or "")


def _send(method: str, path: str, parameters: dict[str, Json], token: str = "") -> tuple[int, Json]:
    headers = {"accessToken": token} if token else {}
    if method in ("GET", "DELETE"):
        return http_request(ADDRESS, method, f"{path}?{urlencode(parameters)}", None, headers)
    return http_request(ADDRESS, method, path, urlencode(parameters), headers | {"content-type": "application/x-www-form-urlencoded"})
