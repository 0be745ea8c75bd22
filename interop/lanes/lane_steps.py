"""The steps in the life of a lane and of its configuration."""

import random

from .callers import ENTRY_HEADER
from .deployment import CONFIGURATION, Deployment
from .judge import Judge
from .model import BASE, Instance, Lane, Model, Selector

# The other instances stay in the base, so that there is always a caller and a provider to compare with.
_CANDIDATES = {"back-2": 3, "back-3": 3, "front-2": 1}


class LaneSteps:
    def __init__(self, deployment: Deployment, model: Model, judge: Judge, seed: int, draws: random.Random) -> None:
        self._deployment = deployment
        self._model = model
        self._judge = judge
        self._draws = draws
        # A lane's figures outlive it by a minute, so no name is used twice.
        self._names = (f"s{seed}-{letter}" for letter in "abcdefghijklmnopqrstuvwxyz")

    def unselected(self) -> list[Instance]:
        selected = {selector.instance for lane in self._model.lanes.values() for selector in lane.selectors}
        return [self._model.instances[name] for name in _CANDIDATES if name not in selected]

    def create(self) -> None:
        # A configuration has one gray release at a time.
        has_gray_release = self._draws.random() < 0.8 and set(self._model.values) == {BASE}
        lane = Lane(next(self._names), [], self._draws.random() < 0.2, self._draws.random() < 0.4, has_gray_release)
        self._model.lanes[lane.name] = lane
        self._add_selector(lane)
        if self.unselected() and self._draws.random() < 0.3:
            self._add_selector(lane)

        self._save("create", lane)
        if has_gray_release:
            self.publish(lane.name)

    def edit(self, lane: Lane) -> None:
        change = self._draws.choice(["add", "remove", "remove", "strict"])
        removed = self._draws.choice(lane.selectors)
        if change == "add" and self.unselected():
            self._add_selector(lane)
        elif change == "remove" and (len(lane.selectors) > 1 or self.unselected()):
            if len(lane.selectors) == 1:
                self._add_selector(lane)
            lane.selectors.remove(removed)
        else:
            lane.is_strict = not lane.is_strict
        self._save("put", lane)

    def promote(self, lane: Lane) -> None:
        lane.state = "promoted"
        self._run("lane", "promote", lane.name)

    def abort(self, lane: Lane) -> None:
        lane.state = "aborted"
        self._run("lane", "abort", lane.name)

    def delete(self, lane: Lane) -> None:
        del self._model.lanes[lane.name]
        self._run("lane", "delete", lane.name, "--force")
        if lane.has_gray_release:
            del self._model.values[lane.name]
            self._deployment.diwan("config", "halt", CONFIGURATION)

    def publish(self, owner: str) -> None:
        value = self._model.values[owner] = f"{owner}/{self._draws.randrange(10**6)}"
        audience = [] if owner == BASE else ["--label", f"diwan.lane={owner}"]
        self._judge.note(f"publish {value}")
        self._deployment.diwan("config", "put", CONFIGURATION, "-", *audience, stdin=f"lanes.value={value}")

    def _add_selector(self, lane: Lane) -> None:
        candidates = self.unselected()
        (instance,) = self._draws.choices(candidates, [_CANDIDATES[candidate.name] for candidate in candidates])
        lane.selectors.append(Selector(self._draws.choice(("address", "port", "label", "label")), instance.name, instance.site))

    def _save(self, command: str, lane: Lane) -> None:
        options = [f"--member={selector}" for selector in lane.selectors]
        if lane.is_strict:
            options.append("--strict")
        if lane.has_abort_condition:
            options.append(f'--abort-when=sum(rate(mesh_lane_errors_total{{lane="{lane.name}"}}[1m])) > 1000')
        self._run("lane", command, lane.name, *options, f"--header={ENTRY_HEADER}={lane.name}", "--force")

    def _run(self, *arguments: str) -> None:
        self._judge.note(" ".join(arguments))
        self._deployment.diwan(*arguments)
