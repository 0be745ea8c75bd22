"""Watches the callers during and after each step of a history, and collects the disagreements."""

import contextlib
import copy
import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from testkit import TIMEOUT_SCALE

from . import comparisons
from .callers import Call, Callers, send
from .comparisons import Disagreement, Observation
from .deployment import CACHE_S, Deployment
from .model import HTTP_PORT, Model, Route
from .traffic import Traffic

SETTLE_TIMEOUT_S = 10 * TIMEOUT_SCALE

_POLL_INTERVAL_S = 0.5


class Judge:
    def __init__(self, deployment: Deployment, model: Model) -> None:
        self._deployment = deployment
        self._model = model
        self._callers = Callers(deployment.proxy_address)
        self._traffic = Traffic()
        # The model at the end of the previous step.
        self._settled = copy.deepcopy(model)
        # The disagreements at the end of the previous step. Waiting for them again would only take time.
        self._outstanding: set[Disagreement] = set()
        self._started = time.monotonic()
        self._seed = 0
        self._reported: set[Disagreement] = set()

    def begin(self, seed: int) -> None:
        self._seed = seed
        self._started = time.monotonic()
        self._reported = set()

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self._started

    @property
    def kinds(self) -> list[str]:
        """The kinds of the disagreements that the current seed has shown."""
        return sorted({disagreement.kind for disagreement in self._reported})

    def note(self, text: str) -> None:
        print(f"{self.elapsed_s:5.0f} s  {text}")

    def report(self, disagreements: Iterable[Disagreement]) -> None:
        """Prints one line for each kind, and leaves out what this seed has already reported."""
        by_kind = defaultdict(list)
        for disagreement in disagreements:
            if disagreement not in self._reported:
                self._reported.add(disagreement)
                by_kind[disagreement.kind].append(disagreement)

        for kind, (first, *others) in by_kind.items():
            also = f" (also {', '.join(other.subject for other in others)})" if others else ""
            print(f"WRONG: seed {self._seed}: {kind}: {first.subject}: {' '.join(first.detail.split())}{also}")

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Keeps calling during the block, in which the model must not change."""
        is_done = threading.Event()

        def watch() -> None:
            while not is_done.wait(_POLL_INTERVAL_S):
                self._record(self._callers.call_once(self._model))

        with ThreadPoolExecutor(1) as thread:
            watcher = thread.submit(watch)
            try:
                yield
            finally:
                is_done.set()
            watcher.result()

    def reaches(self, instance: str) -> list[Route]:
        """Returns the routes whose calls reach an instance now."""
        observation = self._observe()
        return [route for route in observation.calls if instance in observation.reached([route])]

    def wait_for_calls(self, timeout_s: float) -> list[Disagreement]:
        """Waits until the calls agree with the model. Returns the new disagreements of the first sample after the deadline."""
        deadline = time.monotonic() + timeout_s
        while True:
            is_late = time.monotonic() >= deadline
            found = [disagreement for disagreement in comparisons.compare_calls(self._observe()) if disagreement not in self._outstanding]
            if is_late or not found:
                return found
            time.sleep(_POLL_INTERVAL_S)

    def settle(self, timeout_s: float = SETTLE_TIMEOUT_S) -> None:
        """Waits until everything agrees before and after the callers' caches have expired, or reports what does not."""
        deadline = time.monotonic() + timeout_s
        has_agreed = False
        while True:
            is_late = time.monotonic() >= deadline
            found = self._compare(self._observe())
            agrees = self._outstanding.issuperset(found)
            if agrees and has_agreed or is_late and not agrees:
                break
            has_agreed = agrees
            time.sleep(CACHE_S if agrees else _POLL_INTERVAL_S)

        self.report(found)
        self._outstanding = set(found)
        self._settled = copy.deepcopy(self._model)

    def _observe(self) -> Observation:
        calls = self._callers.sample(self._model)
        self._record(call for route_calls in calls.values() for call in route_calls)

        descriptions = {}
        for instance in self._model.running():
            if hops := send(Route(instance.name, "itself"), f"{instance.site.ip}:{HTTP_PORT}", "/back", {}).hops:
                descriptions[instance.name] = hops[0]
        return Observation(self._model, calls, descriptions)

    def _compare(self, observation: Observation) -> list[Disagreement]:
        about_calls = list(comparisons.compare_calls(observation))
        return [
            *about_calls,
            *comparisons.compare_configurations(observation),
            *comparisons.compare_instance_list(observation, self._deployment),
            *comparisons.compare_lanes(observation, self._deployment, self._traffic),
            # A sample ends at its first unexpected outcome, so it then has too few calls to count the instances.
            *([] if about_calls else comparisons.compare_services(observation, self._deployment)),
        ]

    def _record(self, calls: Iterable[Call]) -> None:
        """Judges calls that may have been routed by the rules before or after the current step."""
        for call in calls:
            self._traffic.record(call, [self._settled, self._model])
            if call.chain[-1] in self._settled.excluded(call.route) & self._model.excluded(call.route):
                self.report([Disagreement("a call reaches a drained instance or leaves the base", call.chain[-1], f"on {call.route}")])
