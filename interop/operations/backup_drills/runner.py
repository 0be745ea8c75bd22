"""Executes one drill in the current directory. `operations.__main__` starts this module in new namespaces."""

import sys
from random import Random

from namespaces import start_router

from .. import checks
from ..history import log
from ..point_in_time import create_key_file
from ..runner import run_and_exit
from ..workloads.configurations import Configurations
from ..workloads.messages import LargeMessages, PlainMessages
from ..workloads.workload import Workload
from . import judge, status
from .destinations import resolve_store_names
from .drill import Drill, LightCluster, create_bucket_prefix, create_local_directory
from .plan import DrillPlan
from .s3_store import S3Store
from .steps import STEPS


def start(plan: DrillPlan, cluster: LightCluster, store: S3Store) -> Drill:
    """Starts the cluster and the workloads, and waits for the first backup and some uploads."""
    cluster.start_members(plan.member_count)
    first = cluster.members[0]

    workloads: list[Workload] = [Configurations(cluster, plan.seed)]
    large_messages = LargeMessages(cluster, plan.seed)
    if plan.has_queue:
        cluster.access_key = cluster.create_access_key(first)
        workloads.append(PlainMessages(cluster, plan.seed))
        large_messages.start()
    for workload in workloads:
        workload.start()

    directory = status.expect_claim(cluster.members, cluster.destination).directory
    return Drill(cluster, store, workloads, large_messages, cluster.binary, Random(plan.seed), first, first, directory=directory)


def run_plan(plan: DrillPlan, cluster: LightCluster, store: S3Store) -> None:
    drill = start(plan, cluster, store)

    for number, step in enumerate(plan.steps):
        log(f"== {step}")
        drill.random = Random(f"{plan.seed} step {number}")
        STEPS[step].perform(drill)

        checks.expect_progress(drill)
        drill.directory = judge.judge_latest(drill)
        judge.judge_time(drill, drill.directory)
        drill.heal()


def main(seed: str, steps: str, binary: str) -> None:
    plan = DrillPlan.parse(int(seed), steps)
    log(str(plan))
    start_router()
    resolve_store_names()

    with S3Store() as store:
        destination = create_bucket_prefix(store) if plan.starts_with_bucket else create_local_directory()
        cluster = LightCluster(binary, destination, has_queue=plan.has_queue)
        if plan.is_encrypted:
            cluster.change_settings({"backup.key_file": create_key_file(binary)})
        run_and_exit(cluster, lambda: run_plan(plan, cluster, store))


if __name__ == "__main__":
    main(*sys.argv[1:])
