"""Kills nodes and instances with SIGKILL, starts them again, and records when that has happened."""

import math
import threading
import time
from dataclasses import dataclass

from nat_layout import NatLayout
from testkit import TIMEOUT_S, eventually

from .application import Instance
from .coordinator import Coordinator
from .history import CLUSTER, History

START_TIMEOUT_S = 3 * TIMEOUT_S


@dataclass
class Outage:
    ended: float = math.inf


class Kills:
    """At most one node and one instance are down at a time."""

    def __init__(self, layout: NatLayout, coordinator: Coordinator, instances: list[Instance], history: History) -> None:
        self._layout = layout
        self._coordinator = coordinator
        self._instances = instances
        self._history = history
        self._node_lock = threading.Lock()
        self._instance_lock = threading.Lock()
        self._outages: list[Outage] = []

    def any_since(self, moment: float) -> bool:
        """Returns whether a process has been down at any time since `moment`."""
        return any(outage.ended >= moment for outage in self._outages)

    def kill_node(self, *, is_leader: bool) -> None:
        with self._node_lock:
            leader = self._coordinator.leader()
            node = leader if is_leader else next(node for node in self._layout.nodes if node is not leader)

            outage = self._begin_outage(f"{node.name}, {'the leader' if is_leader else 'a follower'}")
            node.kill()
            self._layout.restart(node)
            for instance in self._instances:
                eventually(f"{instance.name} reconnects", instance.connect, timeout_s=START_TIMEOUT_S, interval_s=0.5)
            self._end_outage(outage, node.name)

    def kill_instance(self, number: int) -> None:
        with self._instance_lock:
            instance = self._instances[number]
            outage = self._begin_outage(instance.name)
            instance.kill()
            instance.start(START_TIMEOUT_S, interval_s=0.3)
            self._end_outage(outage, instance.name)

    def _begin_outage(self, name: str) -> Outage:
        outage = Outage()
        self._outages.append(outage)
        self._history.note(CLUSTER, f"kill {name}")
        return outage

    def _end_outage(self, outage: Outage, name: str) -> None:
        outage.ended = time.monotonic()
        self._history.note(CLUSTER, f"{name} is back")
