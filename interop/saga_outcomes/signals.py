"""Sends an approver's decision or a provider's callback, and judges the responses."""

import time

from .case import Case, Receipt
from .definitions import SIGNALS

REPETITION_INTERVAL_S = 0.3


def approve(case: Case) -> None:
    if case.signal.timing != "early":
        # The wait begins after the debit, which may be rejected.
        case.is_debited.wait(4)
    time.sleep(case.signal.delay_s)
    send_signal(case, case.signal.is_positive)


def send_signal(case: Case, value: object) -> None:
    if case.signal.timing == "lost":
        return

    name, kind = (case.transfer.business_key, "business_key") if case.signal.uses_business_key else (case.transfer.name, "id")
    for number in range(case.signal.count):
        time.sleep(number * REPETITION_INTERVAL_S)
        query = f"?by={kind}" if number % 2 else ""
        response = case.cluster.request("POST", f"/sagas/{name}/signals/{SIGNALS[case.transfer.machine]}{query}", value)
        case.note(f"signal {value} to {name}{query}: {response}")

        outcome = response.body["outcome"] if response.status == 200 else None
        case.require(response.status in (200, 409), "a signal is accepted or late", response)
        case.require(outcome == "repeated" or not case.receipts, "a repeated signal is recognised", response)
        if outcome:
            case.receipts.append(Receipt(outcome, value, time.time() * 1000))
