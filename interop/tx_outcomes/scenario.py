"""Runs the transfers of one seed concurrently, each in the steps that its plan gives."""

import re
import time
from concurrent.futures import Future, ThreadPoolExecutor

from testkit import TIMEOUT_S, poll

from . import commands, invariants, remedies
from .application import Call, Response, Result
from .case import Case, Deployment
from .coordinator import Transaction
from .history import CLUSTER
from .plan import KILLS, Action, Ending, Leg, Moment, Obstacle, Step, Transfer

START_INTERVAL_S = 0.15
SLOW_PHASE_TWO_MS = 2_500
THREADS_MAX = 100


class Scenario:
    def __init__(self, deployment: Deployment, warm_up: list[Transfer], transfers: list[Transfer]) -> None:
        self.cases: list[Case] = []
        self._deployment = deployment
        self._warm_up = warm_up
        self._transfers = transfers
        self._pool = ThreadPoolExecutor(THREADS_MAX)
        self._kills: list[Future[None]] = []

    def run(self) -> None:
        self._deployment.books.open_accounts([leg for transfer in self._warm_up + self._transfers for leg in transfer.legs])

        with self._pool:
            list(self._pool.map(self._run_transfer, self._warm_up))

            runs = []
            for transfer in self._transfers:
                runs.append(self._pool.submit(self._run_transfer, transfer))
                # Transfers on the same rows start together, and the others are spread so that a kill meets each phase.
                time.sleep(0 if transfer.shares_rows else START_INTERVAL_S)

            for run in runs:
                run.result()
            for kill in self._kills:
                kill.result()

        self._check_end()

    def _run_transfer(self, transfer: Transfer) -> None:
        case = Case(self._deployment, transfer)
        if self._begin_and_finish(case):
            self._end(case)

    def _begin_and_finish(self, case: Case, holder: Case | None = None) -> bool:
        """Plays the application. Returns whether a transaction has begun."""
        transfer = case.transfer
        self.cases.append(case)
        call, response = self._begin(case)
        if response.result != Result.PAUSED:
            return False

        case.xid = response.detail
        self._run_steps(case, Moment.BEGUN)
        is_complete = self._run_leg(case, transfer.legs[0], holder)
        if is_complete:
            self._run_steps(case, Moment.HALF_DONE)
            is_complete = self._run_leg(case, transfer.legs[1])
        if is_complete:
            self._obstruct(case)
            self._run_steps(case, Moment.UNDECIDED)
        if is_complete and transfer.ending == Ending.LATE_RETURN:
            self._wait_for_timeout(case)

        case.wants_commit = is_complete and transfer.ending != Ending.THROW
        concurrent_steps = self._pool.submit(self._run_steps, case, Moment.DECIDING)
        case.note(f"the method {'returns' if case.wants_commit else 'throws'}")
        case.response = self._record(case, "the application's caller", call.resume(throws=not case.wants_commit))
        concurrent_steps.result()
        return True

    def _begin(self, case: Case) -> tuple[Call, Response]:
        """Tries again after a kill, which would otherwise empty the rest of the seed."""
        transfer = case.transfer

        def begin() -> tuple[Call, Response]:
            call = self._deployment.instances[transfer.instance].call()
            return call, self._record(case, "begin", call.start("global", transfer.name, transfer.timeout_ms))

        call, response = poll(begin, lambda attempt: attempt[1].result == Result.PAUSED or not case.saw_kill, interval_s=1)
        case.require(response.result == Result.PAUSED or case.saw_kill, "a transaction begins", response)
        return call, response

    def _run_leg(self, case: Case, leg: Leg, holder: Case | None = None) -> bool:
        ending = case.transfer.ending if leg.side == "credit" else None
        was_locked = holder and self._holds_lock(holder, leg)

        call = self._deployment.instances[leg.instance].call()
        response = call.start("leg", case.xid, leg.database, leg.transfer, leg.account, leg.amount)
        if response.result == Result.PAUSED:
            if ending == Ending.LATE_LEG:
                self._wait_for_timeout(case)
            response = call.resume(throws=ending == Ending.FAILED_LEG)
        self._record(case, leg.database, response)

        if holder and was_locked and self._holds_lock(holder, leg):
            is_conflict = re.search("LockConflict|LockWaitTimeout|Lock wait timeout", response.detail)
            is_excused = case.saw_kill and response.result != Result.RETURNED
            case.require(is_conflict or is_excused, "a change of a locked row fails with a lock conflict", response)

        case.completed_legs += response.result == Result.RETURNED
        return response.result == Result.RETURNED

    def _holds_lock(self, holder: Case, leg: Leg) -> bool:
        locks = self._deployment.coordinator.locks(holder.xid)
        return any(resource.endswith(leg.database) and row == f"account:{leg.account}" for resource, row in locks)

    def _record(self, case: Case, what: str, response: Response) -> Response:
        case.note(f"{what}: {response}")
        invariants.check_response(case, what, response)
        return response

    def _wait_for_timeout(self, case: Case) -> None:
        transaction = poll(case.look, lambda seen: not seen or not seen.is_undecided, interval_s=remedies.POLL_INTERVAL_S)
        case.require(not transaction or not transaction.is_undecided, "a transaction times out", transaction)

    def _obstruct(self, case: Case) -> None:
        transfer, books = case.transfer, self._deployment.books
        leg = transfer.legs[transfer.obstructed_leg]
        if not transfer.obstacle:
            return

        if transfer.obstacle == Obstacle.DIRTY_ROW:
            books.change_from_outside(leg)
        else:
            is_slow = transfer.obstacle == Obstacle.SLOW
            books.obstruct_phase_two(leg, delay_ms=SLOW_PHASE_TWO_MS if is_slow else 0, fails=not is_slow)
        case.is_obstructed = transfer.obstacle != Obstacle.SLOW
        case.note(f"obstacle in {leg.database}: {transfer.obstacle}")

    def _run_steps(self, case: Case, moment: Moment) -> None:
        for number, step in enumerate(case.transfer.steps):
            if step.moment != moment:
                continue

            time.sleep(step.delay_ms / 1000)
            if step.action in KILLS:
                self._kills.append(self._pool.submit(self._kill, case, step))
            elif step.action == Action.RIVAL:
                rival = Case(self._deployment, case.transfer.rival(number))
                if self._begin_and_finish(rival, case):
                    self._end(rival)
            else:
                commands.run_blindly(case, step.action, case.transfer.legs[step.leg])

    def _kill(self, case: Case, step: Step) -> None:
        if step.action == Action.KILL_INSTANCE:
            self._deployment.kills.kill_instance(case.transfer.legs[step.leg].instance)
        else:
            self._deployment.kills.kill_node(is_leader=step.action == Action.KILL_LEADER)

    def _end(self, case: Case) -> None:
        """Plays the operator, and judges the outcome."""
        if case.is_obstructed and (transaction := self._wait_until_stuck(case)):
            remedies.check_cause(case, transaction)
            commands.explain(case, case.transfer.legs[case.transfer.obstructed_leg])
            self._run_steps(case, Moment.STUCK)
            if transaction := case.look():
                remedies.apply_planned_remedy(case, transaction)
        remedies.remove_obstacle(case)

        if remedies.resolve(case):
            self._run_steps(case, Moment.ENDED)
            invariants.check_ended(case)

    def _wait_until_stuck(self, case: Case) -> Transaction | None:
        """Returns None if the transaction has ended in spite of its obstacle, or if a kill has left it undecided."""

        def is_settled(seen: Transaction | None) -> bool:
            return not seen or seen.is_stuck or seen.is_undecided

        transaction = poll(case.look, is_settled, timeout_s=2 * TIMEOUT_S, interval_s=remedies.POLL_INTERVAL_S)
        case.require(is_settled(transaction), "a transaction that cannot finish is listed as stuck", transaction)
        if not transaction or not transaction.is_stuck:
            return None

        listing = self._deployment.coordinator.run("list", "--stuck")
        is_listed = case.xid in listing.stdout or case.saw_kill or not case.look()
        case.require(is_listed, "a transaction that cannot finish is listed as stuck", listing.stdout + listing.stderr)
        return transaction

    def _check_end(self) -> None:
        coordinator, history = self._deployment.coordinator, self._deployment.history
        names = {case.transfer.name for case in self.cases}
        known_xids = {case.xid for case in self.cases}

        # A kill can take the response to a begin. Such a transaction has no branches.
        for xid, name in coordinator.open_transactions().items():
            if name in names and xid not in known_xids:
                history.require(self._deployment.kills.any_since(0), name, "only a kill leaves an unknown transaction", xid)
                coordinator.run("rollback", xid)

        for case in self.cases:
            if case.outcome != "none":
                archived = [coordinator.get(case.xid, node) for node in coordinator.nodes]
                statuses = {transaction.status for transaction in archived if transaction}
                case.require(statuses == {case.outcome}, "the archives of all nodes agree", statuses)
                invariants.check_unchanged(case)

        accounts = {leg.account for case in self.cases for leg in case.transfer.legs}
        wrong_balances = self._deployment.books.wrong_balances(accounts)
        history.require(not wrong_balances, CLUSTER, "each balance is the sum of its entries", str(wrong_balances))

        locked_rows = [row for row in coordinator.locked_rows() if row.partition(":")[2] in accounts | names]
        history.require(not locked_rows, CLUSTER, "no row stays locked", str(locked_rows))
