"""The steps that start, stop and silence a provider."""

import random
import signal
import time

from testkit import TIMEOUT_SCALE, poll

from .comparisons import FAILED_CALL, Disagreement, registered_ports
from .deployment import CACHE_S, START_TIMEOUT_S, Deployment
from .judge import Judge
from .model import Instance, Model

# The time within which a silent provider must leave all lists.
SILENCE_S_MAX = 15
# After a longer silence, the history continues although the provider is still listed.
_REMOVAL_TIMEOUT_S = 120
# The clients wait for several seconds between their attempts to connect and to register.
_RECONNECT_TIMEOUT_S = 30 * TIMEOUT_SCALE


class ProcessSteps:
    def __init__(self, deployment: Deployment, model: Model, judge: Judge, draws: random.Random) -> None:
        self._deployment = deployment
        self._model = model
        self._judge = judge
        self._draws = draws

    def start(self, instance: Instance) -> None:
        instance.labels_configuration = self._draws.random() < 0.3
        instance.lane_at_start = self._recognisable_lane(instance)
        instance.is_running = True
        drain = self._model.drains.get(instance.site)
        if drain and not drain.is_held and not drain.has_lost_power:
            del self._model.drains[instance.site]

        site = instance.site
        mapping = f", which registers {site.registered_ip}" if site.is_mapped else ""
        label = ", with a labelled configuration client" if instance.labels_configuration else ""
        self._judge.note(f"start {instance.name} at {site.ip}{mapping}{label}")
        with self._judge.watching():
            self._deployment.spawn(instance).wait_until_ready(START_TIMEOUT_S, interval_s=0.3)

    def move(self, instance: Instance) -> None:
        """Gives a stopped instance another address."""
        instance.site = self._draws.choice([site for site in self._deployment.sites[instance.name] if site != instance.site])
        self._judge.note(f"move {instance.name} to {instance.site.ip}")

    def stop(self, instance: Instance) -> None:
        self._judge.note(f"stop {instance.name}")
        instance.is_running = False
        with self._judge.watching():
            self._deployment.processes[instance.name].stop()

    def kill(self, instance: Instance) -> None:
        self._judge.note(f"kill {instance.name}")
        instance.is_running = False
        self._deployment.processes[instance.name].kill()

    def pause(self, instance: Instance) -> None:
        """Pauses the process until the node has closed its connections."""
        self._judge.note(f"pause {instance.name}")
        process = self._deployment.processes[instance.name]
        process.send_signal(signal.SIGSTOP)
        self._await_removal(instance)

        self._judge.note(f"resume {instance.name}")
        process.send_signal(signal.SIGCONT)
        instance.is_running = True
        self._judge.settle(_RECONNECT_TIMEOUT_S)

    def cut_power(self, instance: Instance) -> None:
        self._judge.note(f"cut the power of {instance.name}")
        if drain := self._model.drains.get(instance.site):
            drain.has_lost_power = True

        with self._deployment.disconnected(instance.site):
            self._deployment.processes[instance.name].kill()
            self._await_removal(instance)

    def _await_removal(self, instance: Instance) -> None:
        def listed_ports() -> set[int]:
            return registered_ports(instance, self._deployment.get("/instances")["instances"])

        kind = f"a silent provider is listed for more than {SILENCE_S_MAX} s"
        started = time.monotonic()
        instance.is_running = False
        # Calls to a silent provider time out, so they would blur this measurement.
        if ports := poll(listed_ports, lambda ports: not ports, timeout_s=SILENCE_S_MAX, interval_s=0.25):
            self._judge.report([Disagreement(kind, instance.name, f"the node lists the ports {sorted(ports)}")])

        remaining_s = started + SILENCE_S_MAX + CACHE_S - time.monotonic()
        failures = [found for found in self._judge.wait_for_calls(remaining_s) if found.kind == FAILED_CALL]
        self._judge.report(Disagreement(kind, failure.subject, failure.detail) for failure in failures)

        poll(listed_ports, lambda ports: not ports, timeout_s=_REMOVAL_TIMEOUT_S, interval_s=0.5)
        self._judge.note(f"{instance.name} has left the lists after {time.monotonic() - started:.0f} s")
        self._judge.settle()

    def _recognisable_lane(self, instance: Instance) -> str | None:
        """Returns the lane with a gray release whose selector matches the configuration client itself."""
        lane = self._model.lane_of(instance)
        selector = self._model.selector_of(instance)
        if not lane or not selector or not lane.has_gray_release or lane.state == "aborted":
            return None

        by_address = selector.kind == "address" and not instance.site.is_mapped
        return lane.name if by_address or selector.kind == "label" and instance.labels_configuration else None
