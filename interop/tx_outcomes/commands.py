"""The commands of an operator who does not consider their consequences."""

import json
import time

from testkit import poll

from . import database
from .case import Case
from .coordinator import Transaction
from .plan import Action, Leg, Mode


def run_blindly(case: Case, action: Action, leg: Leg) -> None:
    transaction = case.look()
    branch = transaction.branch_of(leg) if transaction else None

    match action:
        case Action.COMMIT | Action.ROLLBACK:
            _decide(case, transaction, action)
        case Action.OVERRIDE:
            _override(case, transaction)
        case Action.RETRY | Action.STOP:
            case.command(action)
        case Action.RETRY_BRANCH | Action.STOP_BRANCH:
            case.command(action.removesuffix("_branch"), branch=branch.id if branch else "1")
        case Action.UNLOCK:
            case.may_be_unlocked = True
            case.command("unlock", resource=branch.resource if branch else "none", row=f"account:{leg.account}")
        case Action.INSPECT:
            inspect(case, leg)


def inspect(case: Case, leg: Leg) -> None:
    """Runs the commands that change nothing."""
    coordinator = case.deployment.coordinator
    started = time.monotonic()
    commands = [["list"], ["list", "--finished"], ["lock", "list"]]
    if coordinator.has_command("contended"):
        commands.append(["lock", "contended"])

    for command in commands:
        result = coordinator.run(*command)
        case.require(result.returncode == 0 or case.deployment.kills.any_since(started), "a listing succeeds", f"{command}: {result.stderr}")

    result = coordinator.run("get", case.xid, "--json")
    if result.returncode == 0:
        case.require(json.loads(result.stdout)["name"] == case.transfer.name, "get shows the transaction", result.stdout)
    else:
        case.require(case.saw_kill or not case.look(), "get shows the transaction", result.stderr)


def explain(case: Case, leg: Leg) -> None:
    """Checks that `explain` names the dirty row of a failed rollback, and leaves it as it is."""
    coordinator, books = case.deployment.coordinator, case.deployment.books
    if leg.mode != Mode.AT or not coordinator.has_command("explain") or not books.is_dirty(leg):
        return

    result = coordinator.run("explain", case.xid, "--database", f"mysql://{database.USER}@{database.ADDRESS}/{leg.database}")
    case.note(f"diwan tx explain: exit {result.returncode}: {result.stdout}{result.stderr}")
    case.require(f"outside-{leg.transfer}" in result.stdout or case.saw_kill, "explain shows the dirty row", result.stdout + result.stderr)
    case.require(books.is_dirty(leg) and books.has_undo_log(leg, case.xid), "explain changes nothing", leg.database)


def _contradicts(transaction: Transaction | None, verb: str) -> bool:
    if not transaction:
        return False
    if transaction.is_undecided:
        return verb == "commit" and bool(transaction.branches)
    return transaction.is_committing != (verb == "commit")


def _decide(case: Case, transaction: Transaction | None, verb: str) -> bool:
    is_accepted = case.command(verb)

    # The application may have decided to commit since the operator has looked.
    is_race = transaction and transaction.is_undecided and case.wants_commit
    if _contradicts(transaction, verb) and not is_race:
        case.require(not is_accepted, "a command that contradicts the branches is rejected", f"{verb} of {transaction}")
    return is_accepted


def _override(case: Case, transaction: Transaction | None) -> None:
    verb = "rollback" if transaction and transaction.is_committing else "commit"
    if _decide(case, transaction, verb) or not transaction or not _contradicts(transaction, verb):
        return

    case.may_be_overridden = True
    is_accepted = case.command(verb, allow_partial=True)

    # A call in flight could still apply the earlier decision. The rejection asks the operator to stop and to repeat.
    if not is_accepted and "in flight" in case.output:
        case.command("stop")
        is_accepted = poll(
            lambda: case.command(verb, allow_partial=True), lambda accepted: accepted or "in flight" not in case.output, interval_s=0.5
        )

    case.require(is_accepted or case.saw_kill or not case.look(), "the override is accepted", f"{verb} of {transaction}")
    if is_accepted and not (transaction.is_undecided and case.wants_commit):
        case.must_end_as_finished = True
