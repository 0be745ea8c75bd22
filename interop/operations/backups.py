"""The actions that take a backup and restore it."""

from pathlib import Path
from urllib.parse import quote

from testkit import TIMEOUT_SCALE, poll

from . import checks
from .cluster import TIER_PREFIX
from .history import now_s
from .invariants import Invariant, Violation, expect_success, require, succeeds
from .node import Node
from .scenario import Scenario

BACKUP_FILE = "backup.diwan"
# A node deletes the objects without retained messages within this time.
COLLECTION_TIME_S = 15 * TIMEOUT_SCALE


def restore_copy(scenario: Scenario, *, shares_objects: bool = False) -> None:
    """Restores a backup next to the running cluster, and reads all of it."""
    cluster = scenario.cluster
    backup_s = _take_backup(scenario)

    copy = cluster.create_node({} if shares_objects else _copy_objects(scenario))
    cluster.copy_addresses.add(copy.ip)
    _restore_and_read(scenario, copy, backup_s)

    if shares_objects:
        _delete_all_messages(scenario, copy)
    cluster.discard(copy)


def restore_cluster(scenario: Scenario) -> None:
    """Loses all nodes some time after a backup, and continues from that backup."""
    cluster = scenario.cluster
    backup_s = _take_backup(scenario)
    checks.expect_progress(scenario)

    with cluster.history.accepting_loss(backup_s):
        for node in cluster.members:
            cluster.discard(node)

    restored = cluster.create_node({})
    _restore_and_read(scenario, restored, backup_s)
    cluster.members = [restored]


def _take_backup(scenario: Scenario) -> float:
    """Writes a backup that verifies, and returns the time at which it started."""

    def back_up(node: Node) -> float:
        started_s = now_s()
        node.run("backup", BACKUP_FILE)
        node.run("backup", "--verify", BACKUP_FILE)
        return started_s

    source = scenario.others[0] if scenario.is_victim_impaired else scenario.victim
    try:
        return back_up(source)
    except OSError:
        # A backup may fail during a failure, but not after it.
        scenario.heal()
        return expect_success(Invariant.COMMAND, f"a backup of {source} verifies", lambda: back_up(source))


def _restore_and_read(scenario: Scenario, node: Node, backup_s: float) -> None:
    if not scenario.store.is_available:
        scenario.heal()

    is_restored = succeeds(lambda: node.run("restore", BACKUP_FILE, "--data", str(node.data), "--node", node.address))
    require(Invariant.BACKUP, is_restored, "`diwan restore` failed")

    try:
        node.spawn().expect_ready()
        checks.verify_stored(scenario, node, backup_s)
    except Violation as violation:
        raise Violation(Invariant.BACKUP, violation.detail) from violation
    Path(BACKUP_FILE).unlink()


def _copy_objects(scenario: Scenario) -> dict[str, object]:
    """Copies the cluster's objects to a new prefix, as docs/mq-storage.md advises. Returns the settings for them."""
    if "mq.tier" not in scenario.cluster.settings:
        return {}

    objects = scenario.store.objects
    prefix = f"copy{len(scenario.cluster.nodes)}"
    for key, content in objects.copy().items():
        if key.startswith(TIER_PREFIX):
            objects[prefix + key.removeprefix(TIER_PREFIX)] = content
    return {"mq.tier": scenario.store.url(prefix)}


def _delete_all_messages(scenario: Scenario, copy: Node) -> None:
    """Gives the copy a reason and the time to delete objects that the running cluster needs."""
    keys = set(scenario.store.objects)
    for topic in copy.get("/mq/v1/topics")["topics"]:
        copy.call("DELETE", f"/mq/v1/topics/{quote(topic['name'])}")

    deleted = poll(lambda: keys - set(scenario.store.objects), timeout_s=COLLECTION_TIME_S)
    require(Invariant.DURABILITY, not deleted, f"the restored copy deleted objects of the running cluster: {deleted}")
