"""An operator who sends commands at arbitrary moments, and never uses the override."""

import itertools
import time

from testkit import TIMEOUT_SCALE

from .case import Case, describe, is_at_rest
from .definitions import Json

REST_TIMEOUT_S = 20 * TIMEOUT_SCALE
REMEDY_INTERVAL_S = 0.5
STATE_FIELDS = ("status", "compensation_status", "is_running", "variables", "history")


def send_planned_commands(case: Case) -> None:
    for number, command in enumerate(case.transfer.commands, start=1):
        case.sleep_until(command.after_s)
        changes: Json = {}
        if variable := command.changed_variable:
            is_account = isinstance(case.transfer.params[variable], str)
            changes[variable] = case.transfer.account(f"stranger{number}") if is_account else case.transfer.cents + number

        if command.reloads_first:
            send_command(case, "reload", {})
        send_command(case, command.verb, changes)


def send_command(case: Case, verb: str, changes: Json) -> None:
    node = case.cluster.any_node()
    process = node.process
    before = node.request("GET", case.path)
    response = node.request("POST", f"{case.path}/{verb}", changes)
    case.note(f"{verb} {changes} on {describe(before.body) if before.status == 200 else before.status}: {response}")

    if response.status == 200 or not response.is_definite:
        case.applied_verbs.append(verb)
        return
    case.require(response.status in (404, 409), "a command succeeds or is rejected", f"{verb}: {response}")
    case.rejected_changes += changes.items()

    # A saga at rest changes only by a command. The node may still be applying an earlier one.
    after = node.request("GET", case.path)
    if before.status == after.status == 200 and is_at_rest(before.body) and not case.applied_verbs and node.process is process:
        is_unchanged = all(before.body[name] == after.body[name] for name in STATE_FIELDS)
        case.require(is_unchanged, "a rejected command changes nothing", f"{verb}: {describe(before.body)}, then {describe(after.body)}")


def bring_to_rest(case: Case) -> None:
    """Tries both remedies in turn on a saga that awaits recovery, and records the outcome on which the nodes agree."""
    remedies = itertools.cycle(["forward", "forward", "compensate"])
    deadline = time.monotonic() + REST_TIMEOUT_S
    while True:
        responses = [node.request("GET", case.path) for node in case.cluster.running_nodes()]
        sagas = [response.body for response in responses if response.status == 200]
        nodes_agree = len(sagas) == len(responses) and all(saga[name] == sagas[0][name] for saga in sagas for name in STATE_FIELDS)
        if nodes_agree and all(map(is_at_rest, sagas)):
            case.outcome = sagas[0]
            case.note(f"at rest: {describe(sagas[0])}")
            return

        if time.monotonic() > deadline:
            case.require(False, "every saga comes to rest without the override", [describe(saga) for saga in sagas])
            return
        if any(not saga["is_running"] and not is_at_rest(saga) for saga in sagas):
            send_command(case, next(remedies), {})
        time.sleep(REMEDY_INTERVAL_S)
