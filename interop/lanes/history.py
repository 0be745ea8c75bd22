"""Draws the steps of one seed. A step is more likely in a state in which it changes where calls go."""

import random
from collections.abc import Callable, Iterator
from functools import partial

from .deployment import Deployment
from .drain_steps import DrainSteps
from .judge import Judge
from .lane_steps import LaneSteps
from .model import Instance, Lane, Model
from .process_steps import ProcessSteps

STEPS = 16
# The instances that each seed starts and stops. The others run for all seeds.
TRANSIENT = ("back-2", "back-3")

_LANES_MAX = 2
# A pause or a power loss takes as long as five other steps.
_SILENCES_MAX = 1

# A step with its weight.
Choice = tuple[float, Callable[[], None]]


class History:
    def __init__(self, deployment: Deployment, model: Model, judge: Judge, seed: int) -> None:
        self._deployment = deployment
        self._model = model
        self._judge = judge
        self._draws = random.Random(seed)
        self._lanes = LaneSteps(deployment, model, judge, seed, self._draws)
        self._drains = DrainSteps(deployment, model, judge, self._draws)
        self._processes = ProcessSteps(deployment, model, judge, self._draws)
        self._silences = 0

    def run(self) -> None:
        for name in TRANSIENT:
            self._model.instances[name].site = self._draws.choice(self._deployment.sites[name])
        self._judge.settle()

        for _ in range(STEPS):
            weights, steps = zip(*self._choices(), strict=True)
            self._draws.choices(steps, weights)[0]()
            self._judge.settle()
        self._clean_up()

    def _clean_up(self) -> None:
        """Returns to the state in which the next seed begins. These steps are judged like the others."""
        for site in list(self._model.drains):
            self._drains.undo(site)
        self._judge.settle()

        for lane in list(self._model.lanes.values()):
            self._lanes.delete(lane)
        self._judge.settle()

        for instance in self._model.running():
            if instance.name in TRANSIENT:
                self._processes.kill(instance)
        self._judge.settle()

    def _choices(self) -> Iterator[Choice]:
        model = self._model
        if len(model.lanes) < _LANES_MAX and self._lanes.unselected():
            yield 0.7 if model.lanes else 6, self._lanes.create
        for lane in model.lanes.values():
            yield from self._lane_choices(lane)
        for owner in model.values:
            yield 0.3, partial(self._lanes.publish, owner)

        for name in TRANSIENT:
            yield from self._process_choices(model.instances[name])
        for instance in model.running("back"):
            if not model.is_drained(instance):
                yield 2 if instance.name in TRANSIENT else 0.4, partial(self._drains.drain, instance)
        for site in model.drains:
            yield 1, partial(self._drains.undo, site)

    def _lane_choices(self, lane: Lane) -> Iterator[Choice]:
        weight = 1 if self._model.members(lane) else 0.2
        if lane.state == "active":
            yield 1.5 * weight, partial(self._lanes.edit, lane)
            yield 1.5 * weight, partial(self._lanes.promote, lane)
            yield 0.7 * weight, partial(self._lanes.abort, lane)
        yield 0.5 * weight if lane.state == "active" else 2, partial(self._lanes.delete, lane)

    def _process_choices(self, instance: Instance) -> Iterator[Choice]:
        drain = self._model.drains.get(instance.site)
        if not instance.is_running:
            yield 6, partial(self._processes.start, instance)
            yield 0.3 if drain else 1.5, partial(self._processes.move, instance)
            return

        # The guide leaves open whether a further restart ends a drain that has outlasted a power loss.
        if drain and drain.has_lost_power:
            return
        weight = 2 if drain else 0.3
        yield 0.7 * weight, partial(self._processes.stop, instance)
        yield 0.7 * weight, partial(self._processes.kill, instance)
        if self._silences < _SILENCES_MAX:
            yield weight, partial(self._silence, self._processes.pause, instance)
            yield 0.7 * weight, partial(self._silence, self._processes.cut_power, instance)

    def _silence(self, step: Callable[[Instance], None], instance: Instance) -> None:
        self._silences += 1
        step(instance)
