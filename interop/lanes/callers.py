"""Makes calls on each route, and records the instances that have served them."""

import http.client
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from testkit import http_request

from .model import FAILED, HTTP_PORT, Chain, Model, Route

MARK = "x-diwan-lane"
# The entry rule of each lane selects the requests that have the lane's name in this header.
ENTRY_HEADER = "x-user"
CALLS_MIN = 12
# A route has at most six outcomes, so this many calls practically never miss one by chance.
CALLS_MAX = 100

_TIMEOUT_S = 2.5


@dataclass(frozen=True)
class Hop:
    instance: str
    value_at_start: str
    value: str


@dataclass
class Call:
    route: Route
    finished: float
    status: int = 0
    hops: list[Hop] = field(default_factory=list)
    # The lane with which the request arrived at its first hop.
    mark: str | None = None
    error: str | None = None

    @property
    def chain(self) -> Chain:
        return (*(hop.instance for hop in self.hops), *([FAILED] if self.error else []))


def send(route: Route, address: str, path: str, headers: Mapping[str, str]) -> Call:
    try:
        status, body = http_request(address, "GET", path, headers=headers, timeout_s=_TIMEOUT_S)
    except (OSError, http.client.HTTPException) as error:
        return Call(route, time.monotonic(), error=repr(error))

    if not isinstance(body, dict) or "hops" not in body:
        return Call(route, time.monotonic(), status, error=f"status {status}: {body}")
    return Call(route, time.monotonic(), status, [Hop(*hop.split()) for hop in body["hops"]], body["mark"], body["error"])


class Callers:
    def __init__(self, proxy_address: str) -> None:
        self._proxy_address = proxy_address
        self._threads = ThreadPoolExecutor(16)

    def call_once(self, model: Model) -> list[Call]:
        return list(self._threads.map(lambda route: self._call(model, route, 1), model.routes()))

    def sample(self, model: Model) -> dict[Route, list[Call]]:
        """Calls each route until all expected outcomes have occurred, or an unexpected one."""
        routes = model.routes()
        return dict(zip(routes, self._threads.map(lambda route: self._sample_route(model, route), routes), strict=True))

    def _sample_route(self, model: Model, route: Route) -> list[Call]:
        expected = model.chains(route)
        calls: list[Call] = []
        for number in range(1, CALLS_MAX + 1):
            calls.append(self._call(model, route, number))
            if calls[-1].chain not in expected or number >= CALLS_MIN and {call.chain for call in calls} == expected:
                break
        return calls

    def _call(self, model: Model, route: Route, number: int) -> Call:
        if route.caller != "proxy":
            address = f"{model.instances[route.caller].site.ip}:{HTTP_PORT}"
            return send(route, address, f"/front/{route.target}" + (f"?lane={route.lane}" if route.lane else ""), {})

        headers = {MARK if route.is_forged else ENTRY_HEADER: route.lane} if route.lane else {}
        # Some requests ask for a server error, which a lane's status must count.
        path = "/front/spring" if route.target == "front" else f"/back?status={500 if number % 5 == 0 else 200}"
        return send(route, self._proxy_address, path, headers)
