"""The action that restores a chosen moment from the scheduled backups and the uploaded logs."""

import datetime
import functools
import json
import subprocess
import time
from pathlib import Path
from random import Random

from testkit import TIMEOUT_SCALE

from . import backups, checks
from .history import log, now_s
from .invariants import Invariant, Violation, expect, expect_empty, expect_success, require
from .node import Node
from .restarts import rolling_restart
from .scenario import Scenario
from .workloads.jobs import Jobs

DESTINATION = Path("backups")
UPLOAD_AGE_METRIC = "diwan_backup_upload_age_seconds"
# The metric has whole seconds, and a node updates it periodically.
UPLOAD_AGE_ERROR_S = 3 * TIMEOUT_SCALE
# The restored moment is usually less than 2 s before the requested one.
SHORTFALL_S_MAX = 5 * TIMEOUT_SCALE
# The nodes round times, and estimate each other's clocks.
CLOCK_TOLERANCE_S = 0.5


def prepare_backups(binary: str, random: Random) -> dict[str, object]:
    """Returns the settings for backups to a directory that all nodes share. Half of the seeds encrypt them."""
    DESTINATION.mkdir()
    # After a gap in the uploads, the extra backup may wait for a quarter of the interval.
    settings: dict[str, object] = {
        "backup.destination": str(DESTINATION.absolute()),
        "backup.interval_minutes": 2,
        "backup.upload_interval_seconds": 5,
    }

    if random.random() < 0.5:
        settings["backup.key_file"] = create_key_file(binary)
    return settings


def create_key_file(binary: str) -> str:
    key_file = Path("backup.key").absolute()
    subprocess.run([binary, "backup", "--create-key", key_file], check=True)
    return str(key_file)


def restore_to_time(scenario: Scenario) -> None:
    """Restores a past moment, either next to the running cluster or after the loss of all nodes."""
    cluster = scenario.cluster
    is_disaster = scenario.flip_coin()
    if "backup.destination" not in cluster.settings:
        cluster.change_settings(prepare_backups(scenario.binary, scenario.random))
        rolling_restart(scenario)

    # The uploads have no moment to restore while a log has no leader.
    if scenario.is_victim_impaired:
        checks.wait_for_report(scenario)
    _expect_uploaded(scenario)

    checks.expect_progress(scenario)
    target_s = now_s()
    log(f"the moment to restore is {target_s:.1f} s")

    # The uploads must also have clearly later writes, which the restore has to leave out.
    time.sleep(CLOCK_TOLERANCE_S)
    checks.expect_progress(scenario)
    _expect_uploaded(scenario)
    directory = _find_directory(scenario)

    if not scenario.store.is_available:
        scenario.heal()
    if is_disaster:
        _replace_cluster(scenario, directory, target_s)
    else:
        copy = backups.create_copy(scenario, backups.copy_objects(scenario))
        _restore_and_read(scenario, copy, directory, target_s)
        cluster.discard(copy)


def _replace_cluster(scenario: Scenario, directory: Path, target_s: float) -> None:
    cluster = scenario.cluster
    for node in cluster.members:
        cluster.discard(node)
    lost_s = now_s()

    restored = cluster.create_node({})
    reached_s = _restore_and_read(scenario, restored, directory, target_s)
    cluster.history.accept_loss(reached_s, lost_s)

    expect_success(Invariant.COMMAND, f"{restored} resumes", lambda: restored.run("resume"))
    backups.continue_on(scenario, restored)


def _expect_uploaded(scenario: Scenario) -> None:
    """Waits until a member reports that the moment of this call can be restored."""
    started_s = now_s()

    def read_restorable_s() -> float:
        return now_s() - scenario.others[0].metric(UPLOAD_AGE_METRIC) - UPLOAD_AGE_ERROR_S

    expect(Invariant.BACKUP, f"the uploads reach {started_s:.1f} s", read_restorable_s, lambda restorable_s: restorable_s > started_s)


def _find_directory(scenario: Scenario) -> Path:
    """Returns the directory of the cluster's newest epoch. Earlier epochs and restored copies have their own."""
    status = expect_success(Invariant.STATUS, "the status is available", lambda: scenario.others[0].get("/cluster"))
    directories = list(DESTINATION.glob(f"{status['cluster_id']}*"))
    require(Invariant.BACKUP, directories, f"{DESTINATION} has no directory of the cluster {status['cluster_id']}")
    return max(directories)


def _restore_and_read(scenario: Scenario, node: Node, directory: Path, target_s: float) -> float:
    """Starts a paused copy that has the writes before the moment that it reports, and none after `target_s`. Returns that moment."""
    reached_s = _restore(scenario, node, directory, target_s)
    is_close = target_s - SHORTFALL_S_MAX <= reached_s <= target_s + CLOCK_TOLERANCE_S
    require(Invariant.BACKUP, is_close, f"the restore to {target_s:.1f} s reports {reached_s:.1f} s")

    try:
        node.spawn().expect_ready()
        checks.verify_stored(scenario, node, reached_s)
    except Violation as violation:
        raise Violation(Invariant.BACKUP, violation.detail) from violation

    for workload in scenario.workloads:
        what = f"{node} has no {workload.name} that started after {target_s:.1f} s"
        expect_empty(Invariant.BACKUP, what, functools.partial(workload.list_later_writes, node, target_s + CLOCK_TOLERANCE_S))

    require(Invariant.BACKUP, node.ip not in scenario.workload(Jobs).executor.caller_ips, f"{node} is paused, but has called the executor")
    return reached_s


def _restore(scenario: Scenario, node: Node, directory: Path, target_s: float) -> float:
    origin_s = scenario.cluster.clock_origin_s()
    until = datetime.datetime.fromtimestamp(origin_s + target_s, datetime.UTC).isoformat(timespec="milliseconds")
    options = ["--until", until, "--paused", "--data", str(node.data), "--node", node.address, "--json"]
    if key_file := node.settings.get("backup.key_file"):
        options += ["--key-file", str(key_file)]

    try:
        output = node.run("restore", str(directory), *options)
    except OSError as error:
        raise Violation(Invariant.BACKUP, str(error)) from error

    # The progress on standard error precedes the summary.
    return json.loads(output[output.index("{") :])["reached_ms"] / 1000 - origin_s
