"""Compares the outcome of a saga with the participants' books and with the responses that its clients have received."""

from tx_outcomes.history import History

from .books import Books
from .case import Case, describe, statuses
from .cluster import Member
from .definitions import Json

# The tolerated difference between the log's clock and this process's.
CLOCK_ERROR_MS = 250


def check_outcome(case: Case, books: Books) -> None:
    if not (saga := case.outcome):
        return

    changes = books.changes(case.transfer.name)
    detail = f"{changes}; the saga is {describe(saga)}"
    case.require(changes in ({}, case.transfer.changes), "at rest, a transfer is booked fully or not at all", detail)

    status, compensation = statuses(saga)
    reports_success = status == "SU" and compensation != "SU"
    case.require(bool(changes) == reports_success, "the status agrees with the books", detail)
    case.require(not saga["stuck"] or "forget" in case.applied_verbs, "a saga at rest is not stuck", detail)

    for variable, value in case.rejected_changes:
        case.require(saga["variables"].get(variable) != value, "a rejected command changes nothing", f"{variable} is {value}")

    if case.transfer.signal:
        _check_signals(case, saga, is_paid=bool(changes))


def _check_signals(case: Case, saga: Json, *, is_paid: bool) -> None:
    waits = [step for step in saga["history"] if step["state"] == "Await"]
    taken = [step["output"] for step in waits if step["status"] == "SU"]
    expired = [step for step in waits if step["status"] == "SK"]
    detail = f"{case.receipts}; the saga is {describe(saga)}"

    case.require(len(taken) <= min(1, len(case.receipts)), "only an acknowledged signal takes effect, and only once", detail)
    if case.transfer.machine == "approval":
        case.require(not is_paid or case.receipts and case.signal.is_positive, "only an approved transfer is paid", detail)
    if not case.receipts:
        return

    # A payment waits again after its query, so only a deadline after the acknowledgement has missed the signal.
    receipt = case.receipts[0]
    missed = [step for step in expired if case.transfer.machine == "approval" or step["ended_ms"] > receipt.received_ms + CLOCK_ERROR_MS]
    is_taken = taken == [receipt.value]
    case.require(not missed and (is_taken or receipt.outcome != "delivered"), "an acknowledged signal is not lost", detail)


def check_stuck_list(node: Member, history: History) -> None:
    response = node.request("GET", "/sagas?stuck=true")
    for saga in response.body["sagas"] if response.status == 200 else []:
        history.require(not saga.get("waits"), saga["id"], "a waiting saga is not listed as stuck", str(saga))
