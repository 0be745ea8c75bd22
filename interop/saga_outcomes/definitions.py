"""The saga definitions. All of them pass `diwan saga check --strict`."""

import json
import subprocess
from pathlib import Path
from typing import Any

Json = dict[str, Any]

REJECTION = "org.springframework.web.client.HttpClientErrorException"
ANY_EXCEPTION = "java.lang.Throwable"
STATUS_RULES = {"#root == true": "SU", f"$Exception{{{REJECTION}}}": "FA", f"$Exception{{{ANY_EXCEPTION}}}": "UN"}
CALL_TIMEOUT_MS = 1000
WAIT_TIMEOUT_S = 2.0

TRANSFERS = ("pivot", "fork", "parent", "blocking")
# The signal for which each of the other definitions waits.
SIGNALS = {"approval": "approve", "payment": "result"}


class Definitions:
    def __init__(self, bank_url: str, provider_url: str, *, has_waits: bool) -> None:
        self._bank_url = bank_url
        self._provider_url = provider_url
        self._has_waits = has_waits

    def all(self) -> list[Json]:
        transfers = [self._pivot(), self._fork(), self._child(), self._parent(), self._blocking()]
        return transfers + ([self._approval(), self._payment()] if self._has_waits else [])

    def _pivot(self) -> Json:
        notify = self._call("notify", "to", "memo") | {"Next": "Done"}
        return self._machine("pivot", "Debit", self._debit("Debit", "from", "cents", "Credit") | {"Credit": self._credit("Notify"), "Notify": notify})

    def _fork(self) -> Json:
        states = {
            "Both": {"Type": "Fork", "Branches": ["Debit", "DebitOther"], "Parallel": 2},
            **self._debit("Debit", "from", "half", "Join"),
            **self._debit("DebitOther", "other", "half", "Join"),
            "Join": {"Type": "Join", "Next": "Credit"},
            "Credit": self._credit("Done"),
        }
        return self._machine("fork", "Both", states)

    def _child(self) -> Json:
        states = self._debit("Debit", "from", "cents", "Done") | {"Done": {"Type": "Succeed"}}
        del states["Debit"]["Catch"]
        return {"Name": "child", "Version": "1", "StartState": "Debit", "Extensions": self._extensions(), "States": states}

    def _parent(self) -> Json:
        take = {
            "Type": "SubStateMachine",
            "StateMachineName": "child",
            "Input": [{"from": "$.[from]", "cents": "$.[cents]"}],
            "Output": {"taken": "$.#root['_sub_statemachine_execution_status_']"},
            "Next": "Decide",
        }
        decide = {"Type": "Choice", "Choices": [{"Expression": "[taken] == 'SU'", "Next": "Credit"}], "Default": "Undo"}
        return self._machine("parent", "Take", {"Take": take, "Decide": decide, "Credit": self._credit("Done")})

    def _blocking(self) -> Json:
        states = {
            **self._debit("Debit", "from", "cents", "Credit"),
            "Credit": self._credit("Done") | {"CompensateState": "Block"},
            "Block": self._call("block", "to", "cents") | {"Status": STATUS_RULES},
        }
        return self._machine("blocking", "Debit", states)

    def _approval(self) -> Json:
        states = {
            **self._debit("Debit", "from", "cents", "Await"),
            "Await": self._wait("approval", on_timeout="Undo") | {"Output": {"approved": "$.#root"}},
            "Decide": {"Type": "Choice", "Choices": [{"Expression": "[approved] == true", "Next": "Credit"}], "Default": "Undo"},
            "Credit": self._credit("Done"),
        }
        return self._machine("approval", "Debit", states)

    def _payment(self) -> Json:
        at_provider = {"ServiceName": self._provider_url}
        settles = {"Status": {"[state] == 'PAID'": "SU", "[state] == 'FAILED'": "FA"}, "Extensions": {"settles": "Pay"}}
        choices = [{"Expression": "[Pay_status_] == 'SU'", "Next": "Done"}, {"Expression": "[Pay_status_] == 'FA'", "Next": "Undo"}]
        query = {"Catch": [{"Exceptions": [ANY_EXCEPTION], "Next": "Await"}], "Next": "Decide"}
        states = {
            **self._debit("Debit", "from", "cents", "Pay"),
            "Pay": self._credit("Await", action="pay") | at_provider,
            "Await": self._wait("payment", on_timeout="Query") | settles,
            "Query": self._call("query", "to", "cents") | at_provider | settles | query,
            "Decide": {"Type": "Choice", "Choices": choices, "Default": "Await"},
        }
        return self._machine("payment", "Debit", states)

    def _extensions(self) -> Json:
        return {"plain_parameters": True} if self._has_waits else {}

    def _machine(self, name: str, start: str, states: Json) -> Json:
        endings = {
            "Undo": {"Type": "CompensationTrigger", "Next": "Failed"},
            "Failed": {"Type": "Fail", "ErrorCode": "FAILED", "Message": "the transfer has failed"},
            "Done": {"Type": "Succeed"},
        }
        return {
            "Name": name,
            "Version": "1",
            "StartState": start,
            "RecoverStrategy": "Forward",
            "Extensions": {"recover": "Pivot", **self._extensions()},
            "States": states | endings,
        }

    def _call(self, action: str, account: str, body: str) -> Json:
        return {
            "Type": "ServiceTask",
            "ServiceType": "http",
            "ServiceName": self._bank_url,
            "ServiceMethod": f"POST /{action}/{{0}}",
            "Input": [f"$.[{account}]", f"$.[{body}]"],
            "Extensions": {"timeout_ms": CALL_TIMEOUT_MS},
        }

    def _booking(self, action: str, effect: str, account: str, amount: str) -> Json:
        state = self._call(action, account, amount)
        state["Extensions"] |= {"effect": effect, "account": f"$.[{account}]", "amount": f"$.[{amount}]"}
        return state | {
            "IsForUpdate": True,
            "Status": STATUS_RULES,
            "Catch": [{"Exceptions": [REJECTION], "Next": "Undo"}],
        }

    def _debit(self, name: str, account: str, amount: str, next_state: str) -> Json:
        """Returns the debit and its refund."""
        debit = self._booking("debit", "debit", account, amount) | {"CompensateState": f"Refund{name}", "Next": next_state}
        return {name: debit, f"Refund{name}": self._call("refund", account, amount)}

    def _credit(self, next_state: str, action: str = "credit") -> Json:
        return self._booking(action, "credit", "to", "cents") | {"Next": next_state}

    def _wait(self, machine: str, on_timeout: str) -> Json:
        return {"Type": "Wait", "Signal": SIGNALS[machine], "TimeoutSeconds": WAIT_TIMEOUT_S, "Next": "Decide", "OnTimeout": on_timeout}


def check(binary: Path, definitions: list[Json], directory: Path, *options: str) -> "subprocess.CompletedProcess[str]":
    files = [directory / f"{definition['Name']}.json" for definition in definitions]
    for file, definition in zip(files, definitions, strict=True):
        file.write_text(json.dumps(definition, indent=2))
    return subprocess.run([binary, "saga", "check", *options, *files], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def supports_waits(binary: Path, directory: Path) -> bool:
    """Releases up to 0.3.0 cannot load a `Wait` state."""
    wait = {"Type": "Wait", "Signal": "go", "TimeoutSeconds": 1, "Next": "Done", "OnTimeout": "Done"}
    probe = {"Name": "probe", "Version": "1", "StartState": "Await", "States": {"Await": wait, "Done": {"Type": "Succeed"}}}
    return check(binary, [probe], directory).returncode == 0
