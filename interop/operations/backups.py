"""The actions that take a backup and restore it."""

import functools
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import quote

from . import checks
from .clients.rocketmq import TRANSACTION_ROLLBACK, Queue
from .cluster import TIER_PREFIX
from .history import now_s
from .invariants import Invariant, Violation, expect, expect_success, require, succeeds
from .node import Node, has_setting
from .scenario import Scenario
from .workloads.messages import BROKER_NAME, SEGMENT_FILL_MIB, LargeMessages

BACKUP_FILE = "backup.diwan"
GRACE_SETTING = "mq.tier_grace_hours"


def restore_copy(scenario: Scenario) -> None:
    """Restores a backup next to the running cluster, with a copy of its objects, and reads all of it."""
    read_backup(scenario, _take_backup(scenario))


def read_backup(scenario: Scenario, backup_s: float) -> None:
    """Requires that a copy from BACKUP_FILE has the writes that were acknowledged before `backup_s`."""
    copy = create_copy(scenario, copy_objects(scenario))
    _restore_and_read(scenario, copy, backup_s)
    scenario.cluster.discard(copy)


def restore_self_contained_copy(scenario: Scenario) -> None:
    """Restores a self-contained backup on a node that has no object store, and reads all of it."""
    backup_s = _take_backup(scenario, ["--self-contained"])

    copy = create_copy(scenario, {})
    del copy.settings["mq.tier"]
    _restore_and_read(scenario, copy, backup_s)
    scenario.cluster.discard(copy)


def restore_copy_with_shared_bucket(scenario: Scenario) -> None:
    """Restores a backup next to the running cluster with the same mq.tier, and deletes all messages of the copy."""
    cluster = scenario.cluster
    backup_s = _take_backup(scenario)
    live_objects = _list_objects(scenario)

    # A grace period would hide a wrong deletion.
    copy = create_copy(scenario, {GRACE_SETTING: 0} if has_setting(cluster.binary, GRACE_SETTING) else {})
    _restore_and_read(scenario, copy, backup_s)

    own_objects = _tier_new_segment(scenario, copy)
    _delete_all_messages(scenario, copy)

    # The copy deletes in the order of age, so it has dealt with the inherited objects when its own is gone.
    expect(Invariant.COMMAND, f"{copy} deletes its own object", lambda: own_objects - set(scenario.store.objects))
    lost = live_objects - set(scenario.store.objects)
    require(Invariant.DURABILITY, not lost, f"the restored copy deleted objects of the running cluster: {lost}")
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
    continue_on(scenario, restored)


def continue_on(scenario: Scenario, restored: Node) -> None:
    """Makes a restored node the successor of the lost cluster."""
    cluster = scenario.cluster
    cluster.members = [restored]

    if "mq.tier" in cluster.settings and has_setting(restored.binary, GRACE_SETTING):
        expect_success(Invariant.COMMAND, f"{restored} adopts the objects", lambda: restored.run("mq", "tier", "adopt", "--all"))


def create_copy(scenario: Scenario, settings: dict[str, object]) -> Node:
    copy = scenario.cluster.create_node(settings)
    scenario.cluster.copy_addresses.add(copy.ip)
    return copy


def _take_backup(scenario: Scenario, options: Sequence[str] = ()) -> float:
    """Writes a backup that verifies, and returns the time at which it started."""

    def back_up(node: Node) -> float:
        started_s = now_s()
        node.run("backup", *options, BACKUP_FILE)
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


def copy_objects(scenario: Scenario) -> dict[str, object]:
    """Copies the cluster's objects to a new prefix. Returns the settings for them."""
    if "mq.tier" not in scenario.cluster.settings:
        return {}

    objects = scenario.store.objects
    prefix = f"copy{len(scenario.cluster.nodes)}"
    for key, content in objects.copy().items():
        if key.startswith(TIER_PREFIX):
            objects[prefix + key.removeprefix(TIER_PREFIX)] = content
    return {"mq.tier": scenario.store.url(prefix)}


def _list_objects(scenario: Scenario) -> set[str]:
    return {key for key in scenario.store.objects.copy() if key.startswith(TIER_PREFIX) and key.endswith(".seg")}


def _tier_new_segment(scenario: Scenario, copy: Node) -> set[str]:
    """Fills a segment of the copy. Returns the objects that have appeared when it is tiered."""
    old_objects = _list_objects(scenario)
    old_bytes = copy.metric("diwan_mq_tiered_bytes")
    old_index = copy.get("/raft/mq")["committed"]

    def new_objects() -> set[str]:
        # After an outage of the store, the running cluster still uploads segments that the backup has.
        appeared = _list_objects(scenario) - old_objects
        return {key for key in appeared if int(key.split("/")[-2].split("-")[0]) > old_index}

    # These messages are not part of the history, because the running cluster does not have them.
    client = scenario.large_messages.client
    queue = Queue(BROKER_NAME, 0, copy.ip)
    for number in range(SEGMENT_FILL_MIB):
        body = f"copy-{number}{LargeMessages.padding}"
        expect_success(Invariant.AVAILABILITY, f"{copy} accepts a large message", functools.partial(client.send, queue, LargeMessages.name, body))

    expect(Invariant.AVAILABILITY, f"{copy} tiers a segment", lambda: copy.metric("diwan_mq_tiered_bytes") > old_bytes)
    return expect(Invariant.AVAILABILITY, f"{copy} uploads a new object", new_objects)


def _delete_all_messages(scenario: Scenario, copy: Node) -> None:
    """Deletes the topics, and rolls back the undecided transactions, each of which would keep its segment."""
    while transactions := copy.get("/mq/v1/transactions")["transactions"]:
        for transaction in transactions:
            position = int(transaction["id"][-16:], 16)
            scenario.large_messages.client.end_transaction(copy.ip, position, TRANSACTION_ROLLBACK)

    for topic in copy.get("/mq/v1/topics")["topics"]:
        copy.call("DELETE", f"/mq/v1/topics/{quote(topic['name'])}")
