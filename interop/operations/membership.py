"""The procedures of docs/operations/operations.md that change the members of a cluster."""

from .cluster import MEMBERS_MIN
from .invariants import Invariant, expect_success
from .node import Node
from .scenario import Scenario


def run_change(node: Node, *arguments: str) -> str:
    """Runs a `diwan cluster` command and returns its output. It is documented as safe to repeat after a failure."""
    return expect_success(Invariant.COMMAND, f"`diwan cluster {arguments[0]}` succeeds", lambda: node.run("cluster", *arguments))


def add(scenario: Scenario, node: Node) -> str:
    output = run_change(_operator_node(scenario, node), "add", _start_joining(node).ip)
    scenario.cluster.members.append(node)
    node.expect_ready()
    return output


def add_standby(scenario: Scenario, node: Node) -> None:
    run_change(_operator_node(scenario, node), "add", "--standby", _start_joining(node).ip)
    scenario.cluster.standbys.append(node)


def remove(scenario: Scenario, node: Node) -> None:
    run_change(_operator_node(scenario, node), "remove", node.ip)
    scenario.cluster.exclude(node)


def replace(scenario: Scenario, old: Node) -> None:
    cluster = scenario.cluster
    new = _start_joining(cluster.create_node({}))

    run_change(_operator_node(scenario, old), "replace", old.ip, new.ip)
    cluster.members.append(new)
    cluster.discard(old)
    new.expect_ready()


def replace_disk(scenario: Scenario, node: Node) -> None:
    remove(scenario, node)
    scenario.cluster.discard(node)

    scenario.heal()
    add(scenario, node)


def grow_to_minimum(scenario: Scenario) -> None:
    while len(scenario.cluster.members) < MEMBERS_MIN:
        add(scenario, scenario.cluster.create_node({}))


def _start_joining(node: Node) -> Node:
    node.settings.pop("peers", None)
    node.settings["join"] = True
    return node.spawn()


def _operator_node(scenario: Scenario, changed: Node) -> Node:
    """Returns the member on which the operator runs a command."""
    return next(node for node in [*scenario.others, scenario.victim] if node is not changed)
