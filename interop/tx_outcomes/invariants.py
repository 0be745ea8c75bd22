"""Compares the databases with the archive and with what the application was told, once a transaction has ended."""

import re

from testkit import poll

from .application import Response, Result
from .case import Case
from .plan import Ending, Leg, Mode

ARCHIVE_TIMEOUT_S = 20
ROLLED_BACK = ("Rollbacked", "TimeoutRollbacked")


def check_response(case: Case, what: str, response: Response) -> None:
    """A client's request times out only if a kill has taken its response."""
    has_timed_out = re.search("TimeoutException: (null|cost)|RPC timeout", response.detail) is not None
    is_excused = case.deployment.kills.any_since(response.requested)
    case.require(response.result != Result.HUNG and (not has_timed_out or is_excused), "no call hangs", f"{what}: {response}")


def check_ended(case: Case) -> None:
    books = case.deployment.books
    booked = [books.is_booked(leg) for leg in case.transfer.legs]
    case.outcome = _read_archive(case)
    case.note(f"the archive has {case.outcome}, and the databases have debit={booked[0]} credit={booked[1]}")

    _check_archive(case, booked)
    _check_application(case, booked)
    _check_leftovers(case)
    _check_undisturbed(case)

    if case.may_be_overridden and case.outcome == "Finished" and booked[0] != booked[1]:
        case.note("the operator takes back the half that the override has left")
        books.repair(case.transfer.legs[booked.index(True)], case.xid, commit=False)
        booked = [books.is_booked(leg) for leg in case.transfer.legs]
    case.require(booked[0] == booked[1], "the books balance", f"{case.outcome} with debit={booked[0]} credit={booked[1]}")
    case.booked = booked


def check_unchanged(case: Case) -> None:
    """Checks at the end of the seed that no late call has changed the outcome."""
    booked = [case.deployment.books.is_booked(leg) for leg in case.transfer.legs]
    case.require(booked == case.booked, "an outcome is final", f"{case.booked} has become {booked}")
    _check_leftovers(case)


def _read_archive(case: Case) -> str:
    coordinator = case.deployment.coordinator
    timeout_s = ARCHIVE_TIMEOUT_S if case.completed_legs else 0
    archived = poll(lambda: coordinator.get(case.xid), timeout_s=timeout_s, interval_s=0.2)
    return archived.status if archived else "none"


def _check_archive(case: Case, booked: list[bool]) -> None:
    detail = f"{case.outcome} with debit={booked[0]} credit={booked[1]}"
    if case.outcome == "Finished":
        case.require(case.may_be_overridden or case.may_be_forgotten, "only an operator causes the status Finished", detail)
        return

    case.require(not case.must_end_as_finished, "an override or a forgotten branch is archived as Finished", detail)
    if case.outcome == "Committed":
        is_right = all(booked)
    else:
        is_right = not any(booked) and (case.outcome in ROLLED_BACK or case.outcome == "none" and not case.completed_legs)
    case.require(is_right, "the archive's outcome is what the databases hold", detail)


def _check_application(case: Case, booked: list[bool]) -> None:
    response = case.response
    if not response or case.may_be_overridden and case.outcome == "Finished":
        return

    detail = f"{response}, with debit={booked[0]} credit={booked[1]}"
    if response.result == Result.RETURNED:
        case.require(all(booked), "a method that returns has committed", detail)
    elif response.result == Result.THROWN or not case.wants_commit:
        # A kill can take the response to a commit. The client must then not report a rollback.
        is_unknown = case.wants_commit and case.saw_kill and not re.search(r"status=\w*Rollback", response.detail)
        case.require(not any(booked) or is_unknown, "a method that throws has not committed", detail)


def _check_leftovers(case: Case) -> None:
    books = case.deployment.books
    invariant = "nothing is left of a transaction that has ended"
    locks = case.deployment.coordinator.locks(case.xid)
    case.require(not locks, invariant, f"global locks: {locks}")

    prepared = _prepared_branches(case)
    case.require(not prepared, invariant, f"prepared XA branches: {prepared}")

    for leg in case.transfer.legs:
        if leg.mode == Mode.TCC:
            case.require(books.reservation(leg) != "reserved", invariant, f"a reservation in {leg.database}")
        elif leg.mode == Mode.AT and case.outcome in ROLLED_BACK:
            case.require(not books.has_undo_log(leg, case.xid), invariant, f"an undo log in {leg.database}")


def _prepared_branches(case: Case) -> list[str]:
    """Returns the prepared XA branches that the coordinator should have finished.

    Client 1.4 confirms the rollback of a branch that is still running at the timeout, and then prepares it. The node
    repeats that rollback on the same connection, so a kill can leave the branch. docs/reference/tx.md lists this limit.
    """
    books = case.deployment.books
    if not (case.deployment.version.startswith("1.4") and case.transfer.is_late and case.outcome != "Committed"):
        return books.prepared_branches(case.xid)

    prepared = poll(lambda: books.prepared_branches(case.xid), lambda branches: not branches or case.saw_kill, interval_s=1)
    return [] if case.saw_kill else prepared


def _check_undisturbed(case: Case) -> None:
    """Checks what holds only while all processes run."""
    transfer = case.transfer
    if case.saw_kill:
        return

    for leg in transfer.legs:
        _check_first_call(case, leg)

    if not (transfer.obstacle or transfer.steps or transfer.shares_rows or transfer.is_late):
        case.require(not case.was_stuck, "a transaction without a disturbance does not get stuck", case.outcome)
        case.require(case.wants_commit == (transfer.ending == Ending.RETURN), "a transfer without a disturbance succeeds", case.response)
        case.require(not case.wants_commit or case.outcome == "Committed", "a transfer without a disturbance succeeds", case.response)


def _check_first_call(case: Case, leg: Leg) -> None:
    if leg.mode == Mode.TCC:
        instance = case.deployment.books.first_called_instance(leg)
        detail = f"instance {leg.instance} has registered {leg.database}, and instance {instance} was called first"
        case.require(instance in (None, leg.instance), "phase two goes to the instance that registered the branch", detail)
