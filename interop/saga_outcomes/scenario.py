"""Runs the transfers of one seed, and then repeats their starts after each way in which the nodes lose their memory."""

import functools
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor

from tx_outcomes.history import History

from . import commands, invariants, signals, starts
from .books import Books
from .case import Case
from .cluster import Cluster, Member
from .participants import Bank, Provider
from .plan import REPETITIONS, Plan, Repetition

DOWNTIME_S = 1.0
STUCK_LIST_INTERVAL_S = 0.2
# The time within which a saga that was wrongly started again reaches the bank.
BOOKING_TIME_S = 0.5


class Scenario:
    def __init__(self, plan: Plan, cluster: Cluster, history: History) -> None:
        self._plan = plan
        self._cluster = cluster
        self._history = history
        self._books = Books(history)
        self.cases = {transfer.name: Case(transfer, cluster, history) for transfer in plan.transfers}
        self.bank = Bank(self.cases, self._books)
        self.provider = Provider(self.cases, self._books)

    def run(self) -> None:
        with ThreadPoolExecutor() as background:
            is_at_rest = threading.Event()
            watcher = background.submit(self._watch_stuck_list, is_at_rest)
            failover = background.submit(self._fail_over)
            try:
                self._for_each_case(self._run_transfer)
                former_leader = failover.result()
                self._for_each_case(commands.bring_to_rest)
            finally:
                is_at_rest.set()
            watcher.result()

        self.provider.join()
        self._check_outcomes()

        time.sleep(self._plan.keep_ended_ms / 1000)
        self._repeat_starts("after the saga has left memory")

        if self._plan.returns_by_snapshot:
            self._cluster.take_snapshots()
            former_leader.start()
            self._cluster.make_leader(former_leader)
            self._repeat_starts("through a node that has caught up by snapshot", former_leader)

        if self._plan.snapshots_before_restart:
            self._cluster.take_snapshots()
        self._cluster.restart_all()
        self._repeat_starts("after a restart of all nodes")

        with self._cluster.restored():
            self._repeat_starts("after a restore")
            time.sleep(BOOKING_TIME_S)
        self._check_outcomes()

    def _run_transfer(self, case: Case) -> None:
        transfer = case.transfer
        case.started = time.monotonic() + transfer.start_s
        case.sleep_until(0)

        # Identical starts race each other. Any other start must wait, or it could be the first.
        racing_count = 1 + transfer.repetitions.count((0, "same"))
        _run_concurrently((case, functools.partial(starts.start, case, "at first")) for _ in range(racing_count))

        clients: list[Callable[[Case], None]] = [commands.send_planned_commands, self._send_planned_repetitions]
        if transfer.machine == "approval":
            clients.append(signals.approve)
        _run_concurrently((case, functools.partial(client, case)) for client in clients)

    def _send_planned_repetitions(self, case: Case) -> None:
        for after_s, repetition in case.transfer.repetitions:
            case.sleep_until(after_s)
            if self._is_guaranteed(repetition):
                starts.repeat(case, repetition, f"after {after_s:.1f} s")

    def _is_guaranteed(self, repetition: Repetition) -> bool:
        """With several logs, another business key selects another log, which does not know the ID."""
        return repetition != "other business key" or self._plan.logs == 1

    def _fail_over(self) -> Member:
        time.sleep(self._plan.leader_kill_s)
        leader = self._cluster.kill_leader()
        if not self._plan.returns_by_snapshot:
            time.sleep(DOWNTIME_S)
            leader.start()
        return leader

    def _watch_stuck_list(self, is_at_rest: threading.Event) -> None:
        while not is_at_rest.wait(STUCK_LIST_INTERVAL_S):
            invariants.check_stuck_list(self._cluster.any_node(), self._history)

    def _repeat_starts(self, moment: str, node: Member | None = None) -> None:
        def repeat(case: Case) -> None:
            for repetition in filter(self._is_guaranteed, REPETITIONS):
                starts.repeat(case, repetition, moment, node)

        self._for_each_case(repeat)

    def _check_outcomes(self) -> None:
        for case in self.cases.values():
            invariants.check_outcome(case, self._books)

    def _for_each_case(self, action: Callable[[Case], None]) -> None:
        _run_concurrently((case, functools.partial(action, case)) for case in self.cases.values())


def _run_concurrently(actions: Iterable[tuple[Case, Callable[[], None]]]) -> None:
    threads = [threading.Thread(target=case.guarded, args=(action,), daemon=True) for case, action in actions]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
