"""An operator who follows docs/guides/tx.md to bring a transaction to its end."""

import time

from testkit import TIMEOUT_S

from .case import Case
from .coordinator import Branch, Transaction
from .plan import Leg, Mode, Obstacle, Remedy

POLL_INTERVAL_S = 0.4
# The coordinator retries the rollback of an unknown XA branch for a minute after the transaction's timeout.
RESOLVE_TIMEOUT_S = 2.5 * TIMEOUT_S
# The operator runs `retry` instead of waiting for a longer backoff.
BACKOFF_MS_MAX = 4_000


def check_cause(case: Case, transaction: Transaction) -> None:
    """Checks that a stuck transaction names its cause, unless that is an operator's `stop`."""
    case.was_stuck = True
    if transaction.is_stopped or any(branch.status == "STOP_RETRY" for branch in transaction.branches):
        return
    is_named = any(branch.id in transaction.trouble for branch in transaction.branches)
    case.require(is_named, "a stuck transaction names the branch and the cause", transaction)


def remove_obstacle(case: Case) -> None:
    transfer, books = case.transfer, case.deployment.books
    if not case.is_obstructed:
        return

    case.is_obstructed = False
    case.note("the operator removes the obstacle")
    leg = transfer.legs[transfer.obstructed_leg]
    if transfer.obstacle == Obstacle.DIRTY_ROW:
        books.revert_outside_change(leg)
    else:
        books.obstruct_phase_two(leg, delay_ms=0, fails=False)


def apply_planned_remedy(case: Case, transaction: Transaction) -> None:
    leg = case.transfer.legs[case.transfer.obstructed_leg]
    branch = transaction.branch_of(leg)

    match case.transfer.remedy:
        case Remedy.FORGET:
            _forget(case, transaction)
        case Remedy.FORGET_BRANCH if branch and not branch.is_finished:
            _forget_branch(case, transaction, leg, branch)
        # A stopped transaction can be resumed only as a whole.
        case Remedy.RETRY_BRANCH if branch and not branch.is_finished and not transaction.is_stopped:
            remove_obstacle(case)
            _run_remedy(case, "retry", branch)
        case Remedy.REPEAT_DECISION:
            remove_obstacle(case)
            _run_remedy(case, "commit" if transaction.is_committing else "rollback")
        case _:
            remove_obstacle(case)
            _run_remedy(case, "retry")
    remove_obstacle(case)


def resolve(case: Case) -> bool:
    """Watches the transaction after the application has finished with it. Returns whether it has ended."""
    deadline = time.monotonic() + RESOLVE_TIMEOUT_S
    while transaction := case.look():
        if time.monotonic() > deadline:
            case.require(False, "the documented remedies end every transaction", transaction)
            return False

        _treat(case, transaction)
        time.sleep(POLL_INTERVAL_S)
    return True


def _treat(case: Case, transaction: Transaction) -> None:
    if transaction.is_undecided:
        case.require(case.saw_kill, "the application's decision reaches the coordinator", case.response)
        case.command("rollback")
    elif transaction.is_stopped:
        case.command("retry")
    elif stopped := [branch for branch in transaction.branches if branch.status == "STOP_RETRY" and not branch.is_finished]:
        case.command("retry", branch=stopped[0].id)
    elif transaction.is_stuck:
        check_cause(case, transaction)
        _treat_stuck(case, transaction)


def _treat_stuck(case: Case, transaction: Transaction) -> None:
    failures = [(leg, branch) for leg in case.transfer.legs if (branch := transaction.branch_of(leg)) and branch.has_failed]
    for leg, branch in failures:
        if _needs_repair(case, transaction, leg, branch):
            _forget_branch(case, transaction, leg, branch)
            return

    if transaction.status.endswith("Failed"):
        case.require(failures, "a failed transaction has a failed branch", transaction)
        if failures:
            case.command("retry")
        else:
            _forget(case, transaction)
    elif transaction.next_try_ms and transaction.next_try_ms > time.time() * 1000 + BACKOFF_MS_MAX:
        time.sleep(BACKOFF_MS_MAX / 1000)
        case.command("retry")


def _needs_repair(case: Case, transaction: Transaction, leg: Leg, branch: Branch) -> bool:
    """Inspects the database, and returns whether no retry of a failed branch can succeed."""
    books = case.deployment.books
    match leg.mode:
        case Mode.AT:
            is_dirty = not transaction.is_committing and books.is_dirty(leg)
            is_explained = case.may_be_unlocked or case.may_be_overridden or case.transfer.obstacle or case.transfer.is_rival
            case.require(not is_dirty or is_explained, "a global lock protects its row until the rollback", transaction)
            return is_dirty
        case Mode.TCC:
            wanted = "confirmed" if transaction.is_committing else "cancelled"
            return case.may_be_overridden and books.reservation(leg) not in ("reserved", wanted)
        case Mode.XA:
            if branch.id in books.prepared_branches(case.xid) or case.transfer.is_patient and not transaction.is_committing:
                return False
            is_as_decided = books.is_booked(leg) == transaction.is_committing
            case.require(is_as_decided or case.may_be_overridden, "an XA branch ends as it was decided", transaction)
            return True


def _forget_branch(case: Case, transaction: Transaction, leg: Leg, branch: Branch) -> None:
    # An XA branch that is not prepared leaves nothing to finish. After an override, the books are repaired at the end.
    if leg.mode != Mode.XA:
        _repair(case, transaction, leg)

    case.may_be_forgotten = True
    if case.command("forget", branch=branch.id):
        case.must_end_as_finished = True
    elif branch.has_failed:
        _check_rejection(case, branch, "forget --branch")


def _forget(case: Case, transaction: Transaction) -> None:
    for leg in case.transfer.legs:
        _repair(case, transaction, leg)

    case.may_be_forgotten = True
    is_accepted = case.command("forget")

    # No call is in flight in a failed transaction, so its branches are as the operator has seen them.
    has_silent_branch = any(not branch.is_finished and not branch.last_response for branch in transaction.branches)
    if transaction.status.endswith("RollbackFailed") and has_silent_branch and len(transaction.branches) > 1:
        case.require(not is_accepted, "a command that contradicts the branches is rejected", f"forget of {transaction}")

    if is_accepted or case.command("forget", allow_partial=True):
        case.must_end_as_finished = True
    else:
        _check_rejection(case, None, "forget --allow-partial")


def _repair(case: Case, transaction: Transaction, leg: Leg) -> None:
    case.note(f"the operator {'commits' if transaction.is_committing else 'rolls back'} {leg.database} by hand")
    case.deployment.books.repair(leg, case.xid, commit=transaction.is_committing)


def _run_remedy(case: Case, verb: str, branch: Branch | None = None) -> None:
    options = {"branch": branch.id} if branch else {}
    if not case.command(verb, **options):
        _check_rejection(case, branch, f"{verb} {options}")


def _check_rejection(case: Case, branch: Branch | None, command: str) -> None:
    """A remedy may fail only because of a kill, or because a retry has finished its target in the meantime."""
    transaction = case.look()
    is_obsolete = not transaction or branch and any(other.id == branch.id and other.is_finished for other in transaction.branches)
    case.require(is_obsolete or case.saw_kill, "a documented remedy is accepted", f"{command} of {transaction}")
