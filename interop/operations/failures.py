"""The failures that a seed draws from. Each function starts one, and adds its end to `scenario.undo`."""

import dataclasses
import functools
import shutil
from collections.abc import Callable

from namespaces import HOSTS, dropping_packets

from . import checks, damage
from .history import log, now_s
from .invariants import Invariant
from .node import DISK_BYTES, NODE_PORT
from .scenario import Scenario
from .workloads.messages import SEGMENT_FILL_MIB

DAY_S = 24 * 60 * 60
HUNG_STORE_LATENCY_S = 15


def kill(scenario: Scenario) -> None:
    cluster = scenario.cluster
    victim = scenario.victim
    victim.crash()

    @scenario.undo.callback
    def restart() -> None:
        if victim in cluster.members + cluster.standbys + cluster.outsiders:
            victim.spawn()


def kill_all(scenario: Scenario) -> None:
    members = scenario.cluster.members
    for node in members:
        node.crash()

    for node in members:
        node.spawn()
    for node in members:
        node.expect_ready()


def kill_majority(scenario: Scenario) -> None:
    """Leaves only the victim running, and restarts it while it is alone."""
    survivor = scenario.victim
    for node in scenario.others:
        node.crash()
    killed_s = now_s()

    survivor.expect_readiness(Invariant.STATUS, 503)
    checks.expect_discovery(survivor, f"before-restart-{survivor.pid}")

    survivor.shut_down()
    survivor.spawn()
    checks.expect_discovery(survivor, f"after-restart-{survivor.pid}")
    checks.require_no_writes(scenario, survivor, killed_s)

    for node in scenario.others:
        node.spawn()
    for node in scenario.cluster.members:
        node.expect_ready()


def pause(scenario: Scenario) -> None:
    scenario.undo.enter_context(scenario.victim.paused())


def partition(scenario: Scenario) -> None:
    """Cuts the victim off from all present and future nodes, but not from the clients."""
    scenario.undo.enter_context(dropping_packets(scenario.victim.ip, HOSTS))
    scenario.undo.enter_context(dropping_packets(HOSTS, scenario.victim.ip))
    scenario.undo.callback(checks.require_no_writes, scenario, scenario.victim, now_s())


def partition_one_way(scenario: Scenario) -> None:
    """Drops all packets of one direction, or only the connections that are opened in that direction."""
    source, destination = scenario.random.sample([scenario.victim.ip, HOSTS], 2)
    port = scenario.random.choice([None, NODE_PORT])

    log(f"dropping the packets from {source} to {destination}, port {port or 'any'}")
    scenario.undo.enter_context(dropping_packets(source, destination, port))


def slow_disk(scenario: Scenario) -> None:
    _add_fault(scenario, "sync_delay_ms", scenario.random.choice([50, 100, 200]))


def hang_disk(scenario: Scenario) -> None:
    _add_fault(scenario, "sync_delay_ms", DAY_S * 1000)


def fill_disk(scenario: Scenario) -> None:
    victim = scenario.victim
    # Shrinking the disk fails if the node has written more since the measurement.
    with victim.paused():
        victim.resize_disk(shutil.disk_usage(victim.disk).used)
    scenario.undo.callback(victim.resize_disk, DISK_BYTES)

    # The log's files are allocated in advance, so the node needs new space only after it has filled them.
    scenario.large_messages.fill(scenario.others[0], SEGMENT_FILL_MIB * scenario.random.choice([1, 2]))


def lose_disk(scenario: Scenario) -> None:
    """Starts the victim empty under its old name, as Kubernetes does after the loss of a volume."""
    victim = scenario.victim
    victim.crash()
    victim.erase_disk()

    # A restored node has neither setting, and would create a cluster of its own.
    if "peers" not in victim.settings:
        victim.settings["join"] = True
    victim.spawn().expect_ready()


def shift_clock(scenario: Scenario) -> None:
    # The largest offset exceeds the retention time of messages.
    _add_fault(scenario, "clock_offset_s", scenario.random.choice([-DAY_S, -60, 60, 365 * DAY_S]))


def stop_object_store(scenario: Scenario) -> None:
    scenario.store.is_available = False
    scenario.undo.callback(setattr, scenario.store, "is_available", True)

    scenario.large_messages.fill(scenario.others[0], SEGMENT_FILL_MIB)


def hang_object_store(scenario: Scenario) -> None:
    """Delays each response beyond the nodes' timeout for reads, and then rejects the request if the failure lasts."""
    scenario.store.latency_s = HUNG_STORE_LATENCY_S
    scenario.undo.callback(setattr, scenario.store, "latency_s", 0)

    stop_object_store(scenario)


def _add_fault(scenario: Scenario, name: str, value: int) -> None:
    faults = scenario.victim.faults
    original = getattr(faults, name)

    log(f"adding {value} to {name} of {scenario.victim}")
    setattr(faults, name, original + value)
    scenario.undo.callback(setattr, faults, name, original)


@dataclasses.dataclass(frozen=True)
class Failure:
    inject: Callable[[Scenario], None]
    # Waits until the cluster has reacted to the failure as promised.
    expect_reaction: Callable[[Scenario], None] = checks.expect_progress
    impairs_victim: bool = False
    needs_store: bool = False
    weight: float = 1


FAILURES = {
    "kill": Failure(kill, checks.expect_reported, impairs_victim=True),
    "kill-all": Failure(kill_all),
    "kill-majority": Failure(kill_majority),
    "pause": Failure(pause, checks.expect_reported, impairs_victim=True),
    "partition": Failure(partition, checks.expect_cut_off, impairs_victim=True),
    "one-way-partition": Failure(partition_one_way, checks.wait_for_report, impairs_victim=True),
    "slow-disk": Failure(slow_disk),
    "hung-disk": Failure(hang_disk, checks.expect_hung_disk_reported, impairs_victim=True),
    "full-disk": Failure(fill_disk, checks.wait_for_report, impairs_victim=True),
    "lost-disk": Failure(lose_disk),
    "wrong-clock": Failure(shift_clock),
    "store-outage": Failure(stop_object_store, needs_store=True, weight=1.5),
    "hung-store": Failure(hang_object_store, needs_store=True),
    **{
        f"{adjective}-{name}": Failure(functools.partial(damage.damage_file, kind, operation), weight=kind.weight)
        for name, kind in damage.FILE_KINDS.items()
        for adjective, operation in (("corrupt", damage.flip_bit), ("lost", damage.delete))
    },
}
