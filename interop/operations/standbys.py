"""Adds, checks and removes the standbys of docs/operations/standby.md."""

from collections.abc import Sequence
from typing import Any

from testkit import TIMEOUT_SCALE

from . import checks, membership
from .history import now_s
from .invariants import Invariant, expect_empty, expect_success, require
from .node import Node
from .scenario import Scenario
from .workloads.messages import PlainMessages

STANDBY_COUNT = 3
# The lag in the status is from the standby's last report, which can be this old.
REPORT_AGE_S = 2 * TIMEOUT_SCALE


def add_site(scenario: Scenario) -> None:
    cluster = scenario.cluster
    for _ in range(STANDBY_COUNT):
        membership.add_standby(scenario, cluster.create_node({}))

    expect_current(scenario, cluster.standbys)
    for node in cluster.standbys:
        node.expect_ready()

    advertisements = _list_advertisements(scenario)
    require(Invariant.STANDBY, not advertisements, f"clients are sent to a standby: {advertisements}")


def remove_all(scenario: Scenario) -> None:
    """Removes the standbys, because the other failures and actions expect none."""
    removed = scenario.cluster.standbys.copy()
    for node in removed:
        membership.remove(scenario, node)

    checks.expect_fenced(scenario, removed[0])
    for node in removed:
        scenario.cluster.discard(node)


def expect_current(scenario: Scenario, standbys: Sequence[Node]) -> float:
    """Waits until the status shows that the standbys have all writes before this call, and returns the call's time."""
    started_s = now_s()

    def list_lagging() -> list[str]:
        lag_ms_max = (now_s() - started_s - REPORT_AGE_S) * 1000
        rows = {row["node"]: row for row in scenario.others[0].get("/cluster").get("standbys", [])}

        def is_current(node: Node) -> bool:
            row = rows.get(node.address)
            return bool(row and row["alive"] and row["zone"] == node.zone and row["lag_ms"] is not None and row["lag_ms"] < lag_ms_max)

        return [f"{node}: {rows.get(node.address)}" for node in standbys if not is_current(node)]

    expect_empty(Invariant.STANDBY, f"the status shows that {standbys} have a current copy", list_lagging)
    return started_s


def require_sites(scenario: Scenario, node: Node) -> None:
    """Requires that each group has the intended voters and standbys, according to its leader."""
    cluster = scenario.cluster
    expected = ({member.address for member in cluster.members}, {standby.address for standby in cluster.standbys})

    def read_groups() -> list[dict[str, Any]]:
        groups = node.get("/cluster")["groups"]
        if errors := [row["error"] for row in groups if "error" in row]:
            raise OSError(f"{node}: {errors}")
        return groups

    groups = expect_success(Invariant.AVAILABILITY, "every group has a leader", read_groups)
    wrong = [row for row in groups if (set(row["voters"]), set(row.get("learners", []))) != expected]
    require(Invariant.COMMAND, not wrong, f"the voters must be {cluster.members} and the standbys {cluster.standbys}: {wrong}")


def expect_routes_to_members(scenario: Scenario) -> None:
    cluster = scenario.cluster
    member_ips = {node.ip for node in cluster.members}

    def list_problems() -> list[str]:
        problems = _list_advertisements(scenario)
        for node in cluster.members:
            brokers = set(cluster.rocketmq.brokers(node.ip, PlainMessages.name))
            coordinators = set(cluster.nacos.coordinators(node.ip))
            if not brokers or not brokers <= member_ips or coordinators != member_ips:
                problems.append(f"{node} names the brokers {brokers} and the coordinators {coordinators}")
        return problems

    expect_empty(Invariant.STANDBY, f"the clients' routes lead only to {cluster.members}", list_problems)


def _list_advertisements(scenario: Scenario) -> list[str]:
    """Returns the routes in which a node sends clients to a standby other than itself."""
    cluster = scenario.cluster
    sources = [node for node in cluster.members + cluster.standbys if node is not scenario.victim or not scenario.is_victim_impaired]
    pairs = [(source, standby) for source in sources for standby in cluster.standbys if source is not standby]
    return [f"{source}: {entry}" for source, standby in pairs for entry in checks.list_advertisements(scenario, source, standby)]
