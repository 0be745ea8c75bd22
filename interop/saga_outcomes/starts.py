"""An application that starts a transfer, and repeats the start as a queue or a retry job would."""

import random
import uuid

from .case import Case, describe, statuses
from .cluster import Member
from .definitions import Json
from .plan import Repetition


def start(case: Case, moment: str, node: Member | None = None) -> None:
    """Sends the start, which may be the first one. Neither the order of the parameters nor `wait_ms` may matter."""
    request = _request(case)
    params = list(request["params"].items())
    request |= {"params": dict(random.sample(params, len(params))), "wait_ms": random.choice([0, 0, 20])}
    response = case.cluster.request("POST", "/sagas", request, node)
    if response.status != 200:
        case.require(False, "a repeated start returns the first outcome", f"{moment}: {response}")
        return

    saga = response.body
    case.note(f"start {moment}: {describe(saga)}")
    case.started_ms = case.started_ms or saga["started_ms"]

    is_first_run = saga["started_ms"] == case.started_ms
    has_first_outcome = case.outcome is None or statuses(saga) == statuses(case.outcome)
    first = describe(case.outcome) if case.outcome else f"started at {case.started_ms}"
    case.require(is_first_run and has_first_outcome, "a repeated start returns the first outcome", f"{moment}: {describe(saga)}; first: {first}")


def repeat(case: Case, repetition: Repetition, moment: str, node: Member | None = None) -> None:
    request = _request(case)
    if repetition == "same" or repetition == "other ID" and not case.transfer.business_key:
        start(case, moment, node)
        return

    if repetition == "other input":
        request["params"] |= random.choice([{"to": case.transfer.account("stranger")}, {"cents": case.transfer.cents + 2}])
    elif repetition == "other ID":
        request["id"] += f"r{uuid.uuid4().hex[:6]}"
    else:
        request["business_key"] = f"other-{uuid.uuid4().hex[:6]}"

    response = case.cluster.request("POST", "/sagas", request, node)
    case.note(f"start with {repetition} {moment}: status {response.status}")
    case.require(response.status == 409, f"a start with {repetition} is a conflict", f"{moment}: {response}")


def _request(case: Case) -> Json:
    transfer = case.transfer
    return {"id": transfer.name, "machine": transfer.machine, "business_key": transfer.business_key, "params": transfer.params}
