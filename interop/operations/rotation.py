"""The action that follows the procedures of docs/operations/rotation.md."""

import functools
import secrets

from . import checks
from .clients import xxl_job
from .clients.rocketmq import AccessKey, Queue, RocketMqClient
from .cluster import create_token_file
from .history import log, now_s
from .invariants import Invariant, expect, expect_empty, expect_success, require, succeeds
from .node import Node
from .restarts import rolling_restart
from .scenario import Scenario
from .workloads.jobs import TRIGGERED_JOB, Jobs
from .workloads.messages import BROKER_NAME

TOPIC = "rotation"
OLD_JOB_TOKEN_METRIC = 'diwan_scheduler_token_requests_total{setting="job.access_token"}'
REJECTED_NODES_METRIC = "diwan_node_hellos_refused_total"


def rotate_secrets(scenario: Scenario) -> None:
    """Rotates the queue's key and then both tokens, which share their restarts. The failure ends in the first round."""
    cluster = scenario.cluster
    old_key = cluster.access_key
    old_job_token = cluster.job_token
    old_token_file = cluster.settings["cluster.token_file"]
    new_job_token = secrets.token_hex(16)
    new_token_file = create_token_file()

    _rotate_access_key(scenario)

    _apply(scenario, {"cluster.accepted_token_file": new_token_file, "job.accepted_access_token": new_job_token})
    _switch_job_clients(scenario, new_job_token)

    job_settings = {"job.access_token": new_job_token, "job.accepted_access_token": None}
    _apply(scenario, {"cluster.token_file": new_token_file, "cluster.accepted_token_file": old_token_file, **job_settings})
    _apply(scenario, {"cluster.accepted_token_file": None})

    for node in cluster.members:
        _require_key_rejected(scenario, node, old_key)
        _require_job_token_rejected(scenario, node, old_job_token)
    _require_cluster_token_rejected(scenario, old_token_file)


def _apply(scenario: Scenario, changes: dict[str, object]) -> None:
    log(f"changing {list(changes)}")
    scenario.cluster.change_settings(changes)
    rolling_restart(scenario)


def _rotate_access_key(scenario: Scenario) -> None:
    cluster = scenario.cluster
    node = scenario.others[0]
    old_key = cluster.access_key
    cluster.create(f"/mq/v1/topics/{TOPIC}", {"queues": 1}, node)

    new_key = cluster.create_access_key(node)
    for key in (new_key, old_key):
        expect_success(Invariant.ROTATION, f"{node} accepts the key {key.name}", functools.partial(_send_message, node, key))

    cluster.access_key = new_key
    checks.expect_progress(scenario, Invariant.ROTATION)

    # The key is absent if an attempt with an unknown outcome has deleted it.
    path = f"/config/v1/message-keys/{old_key.name}"
    expect(Invariant.COMMAND, f"{path} is deleted", lambda: node.request("DELETE", path), lambda response: response[0] in (200, 404))
    expect(Invariant.ROTATION, f"{node} rejects the deleted key", lambda: not succeeds(lambda: _send_message(node, old_key)))


def _switch_job_clients(scenario: Scenario, token: str) -> None:
    """Gives the executor and the scripts the new token, while the nodes still prefer the old one."""
    cluster = scenario.cluster
    jobs = scenario.workload(Jobs)
    jobs.executor.rejected_run_ids.clear()
    cluster.job_token = token

    def count_new_uses_of_old_token() -> float:
        count = sum(node.metric(OLD_JOB_TOKEN_METRIC) for node in cluster.members)
        checks.expect_progress(scenario, Invariant.ROTATION)
        return sum(node.metric(OLD_JOB_TOKEN_METRIC) for node in cluster.members) - count

    def list_failed_runs() -> set[int]:
        return set(jobs.executor.rejected_run_ids) - {execution.run_id for execution in jobs.executor.executions}

    expect_empty(Invariant.ROTATION, f"{OLD_JOB_TOKEN_METRIC} stops rising", count_new_uses_of_old_token)
    jobs.verify_delivered(cluster.members[0], now_s())
    expect_empty(Invariant.ROTATION, "each run that the executor has rejected arrives again with the new token", list_failed_runs)


def _require_key_rejected(scenario: Scenario, node: Node, old_key: AccessKey) -> None:
    expect_success(Invariant.ROTATION, f"{node} accepts the new key", lambda: _send_message(node, scenario.cluster.access_key))
    require(Invariant.ROTATION, not succeeds(lambda: _send_message(node, old_key)), f"{node} accepts the old key")


def _require_job_token_rejected(scenario: Scenario, node: Node, old_token: str) -> None:
    def trigger(token: str) -> int:
        return xxl_job.trigger(node.ip, token, TRIGGERED_JOB, f"rotation-{secrets.token_hex(8)}")

    expect_success(Invariant.ROTATION, f"{node} accepts the new job token", lambda: trigger(scenario.cluster.job_token))
    require(Invariant.ROTATION, not succeeds(lambda: trigger(old_token)), f"{node} accepts the old job token from a script")

    is_accepted = expect_success(Invariant.AVAILABILITY, f"{node} responds", lambda: xxl_job.report_results(node.ip, old_token, []))
    require(Invariant.ROTATION, not is_accepted, f"{node} accepts the old job token from an executor")


def _require_cluster_token_rejected(scenario: Scenario, old_token_file: object) -> None:
    """Starts the victim with the old token, as if it had missed the rotation."""
    node = scenario.victim
    node.shut_down()
    rejections = {member: member.metric(REJECTED_NODES_METRIC) for member in scenario.others}
    started_s = now_s()

    node.settings["cluster.token_file"] = old_token_file
    node.spawn()
    expect(
        Invariant.ROTATION,
        f"a member rejects {node}, which has the old token",
        lambda: any(member.metric(REJECTED_NODES_METRIC) > count for member, count in rejections.items()),
    )

    checks.expect_progress(scenario)
    require(Invariant.ROTATION, not node.is_ready(), f"{node} is ready with the old token")
    checks.require_no_writes(scenario, node, started_s)

    node.shut_down()
    node.settings["cluster.token_file"] = scenario.cluster.settings["cluster.token_file"]
    node.spawn()


def _send_message(node: Node, key: AccessKey) -> None:
    RocketMqClient(lambda: key).send(Queue(BROKER_NAME, 0, node.ip), TOPIC, secrets.token_hex(8))
