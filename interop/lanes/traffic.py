"""The requests that the proxy has forwarded, from which the bounds of a lane's figures follow."""

import time
from collections.abc import Sequence
from dataclasses import dataclass

from .callers import Call
from .model import BASE, Model

# The status covers the last minute, and a proxy reports every 5 s. These are the ages in seconds of the requests that
# it must include, and the greatest age of one that it may include.
_CERTAIN_AGES_S = (8, 50)
_AGE_S_MAX = 75

# A lane or BASE, and `requests`, `errors` or `fallbacks`.
Figure = tuple[str, str]


@dataclass(frozen=True)
class _Request:
    finished: float
    certain: set[Figure]
    possible: set[Figure]


class Traffic:
    def __init__(self) -> None:
        self._requests: list[_Request] = []
        # A proxy may discard its figures while no lane is active.
        self._counted_since = 0.0

    def record(self, call: Call, models: Sequence[Model]) -> None:
        """Records a request that the proxy has handled under the rules of one of `models`."""
        if call.route.caller != "proxy":
            return
        if not all(any(lane.state == "active" for lane in model.lanes.values()) for model in models):
            self._counted_since = max(self._counted_since, call.finished)

        if not call.hops:
            lanes = [BASE, call.route.lane or BASE]
            possible = {(lane, figure) for lane in lanes for figure in ("requests", "errors")}
            # A strict lane's request fails at the proxy, so it is no fallback.
            if call.route.lane and not all(_is_rejected(call, model) for model in models):
                possible.add((call.route.lane, "fallbacks"))
            self._requests.append(_Request(call.finished, set(), possible))
            return

        alternatives = [_figures(call, model) for model in models]
        possible = set.union(*alternatives)
        # The guide leaves open whether the base's figures include fallbacks.
        if (call.mark, "fallbacks") in possible:
            possible |= {(BASE, "requests"), (BASE, "errors")}
        self._requests.append(_Request(call.finished, set.intersection(*alternatives), possible))

    def bounds(self, figure: Figure) -> tuple[int, int]:
        now = time.monotonic()
        self._requests = [request for request in self._requests if now - request.finished < _AGE_S_MAX]

        youngest_s, oldest_s = _CERTAIN_AGES_S
        since = max(now - oldest_s, self._counted_since)
        least = sum(figure in request.certain for request in self._requests if since < request.finished < now - youngest_s)
        return least, sum(figure in request.possible for request in self._requests)


def _is_rejected(call: Call, model: Model) -> bool:
    lane = None if call.route.is_forged else model.lanes.get(call.route.lane or "")
    return bool(lane and lane.state == "active" and lane.is_strict and not model.targets(call.route.target, lane))


def _figures(call: Call, model: Model) -> set[Figure]:
    if call.mark:
        lane = model.lane_of(model.instances[call.hops[0].instance])
        if lane is None or lane.name != call.mark:
            return {(call.mark, "fallbacks")}

    owner = call.mark or BASE
    return {(owner, "requests"), (owner, "errors")} if call.status >= 500 else {(owner, "requests")}
