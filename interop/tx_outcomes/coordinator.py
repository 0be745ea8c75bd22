"""The operator's view of the cluster. Commands use `diwan tx`, and polling uses the admin API, which costs less."""

import contextlib
import http.client
import itertools
import json
import subprocess
import urllib.parse
from dataclasses import dataclass
from typing import Any, Self

from nat_layout import Member, NatLayout
from testkit import TIMEOUT_S, eventually, http_request

from .plan import Leg


@dataclass(frozen=True)
class Branch:
    id: str
    resource: str
    status: str
    last_response: str
    is_finished: bool

    @property
    def has_failed(self) -> bool:
        """Whether the branch itself has reported a failure in phase two."""
        return not self.is_finished and self.status.startswith("PhaseTwo") and "Failed" in self.status


@dataclass(frozen=True)
class Transaction:
    status: str
    branches: list[Branch]
    is_stuck: bool
    trouble: str
    next_try_ms: int | None
    has_ended: bool

    @classmethod
    def parse(cls, body: Any) -> Self:
        # Releases up to 0.3.0 lack two fields of a branch.
        branches = [
            Branch(branch["id_text"], branch["resource"], branch["status"], branch.get("last_response", ""), branch.get("finished", False))
            for branch in body["branches"]
        ]
        return cls(body["status"], branches, body["stuck"], body["trouble"], body["next_try_ms"], "ended_ms" in body)

    @property
    def is_undecided(self) -> bool:
        return self.status == "Begin"

    @property
    def is_committing(self) -> bool:
        return "Commit" in self.status

    @property
    def is_stopped(self) -> bool:
        return self.status.startswith("Stop")

    def branch_of(self, leg: Leg) -> Branch | None:
        return next((branch for branch in self.branches if branch.resource.endswith(leg.database)), None)

    def __str__(self) -> str:
        branches = [
            f"{branch.resource.rpartition('/')[2]} {branch.id} {branch.status}{' finished' * branch.is_finished}" for branch in self.branches
        ]
        return f"{self.status}{' stuck' * self.is_stuck} [{', '.join(branches)}] {self.trouble}"


class Coordinator:
    def __init__(self, layout: NatLayout) -> None:
        self.nodes = layout.nodes
        self._turns = itertools.count()
        self._usage = self.run("--help").stdout + self.run("lock", "--help").stdout

    def has_command(self, name: str) -> bool:
        return f"\n  {name} " in self._usage

    def run(self, *arguments: str) -> "subprocess.CompletedProcess[str]":
        """Runs `diwan tx` on the next node."""
        node = self._next_node()
        return subprocess.run(node.host.command([node.binary, "tx", *arguments]), capture_output=True, text=True)

    def post(self, xid: str, verb: str, query: dict[str, str]) -> tuple[int | None, str]:
        """Sends a decision to the admin API of the next node. The status is None if the node does not respond."""
        node = self._next_node()
        try:
            with node.host.entered():
                status, body = http_request(node.admin, "POST", f"/tx/v1/transactions/{xid}/{verb}?{urllib.parse.urlencode(query)}")
        except (OSError, http.client.HTTPException) as error:
            return None, str(error)
        return status, str(body)

    def get(self, xid: str, node: Member | None = None) -> Transaction | None:
        """Returns None if the transaction is neither open nor in the node's archive."""
        status, body = self._read(f"/tx/v1/transactions/{xid.rpartition(':')[2]}", node)
        return Transaction.parse(body) if status == 200 else None

    def get_open(self, xid: str) -> Transaction | None:
        transaction = self.get(xid)
        return transaction if transaction and not transaction.has_ended else None

    def open_transactions(self) -> dict[str, str]:
        """Returns the names by XID."""
        _, body = self._read("/tx/v1/transactions?limit=1000")
        return {transaction["xid"]: transaction["name"] for transaction in body["transactions"]}

    def locks(self, xid: str) -> list[tuple[str, str]]:
        """Returns the resource and the row of each lock of a transaction."""
        _, body = self._read(f"/tx/v1/locks?xid={xid.rpartition(':')[2]}")
        return [(lock["resource"], lock["row"]) for lock in body["locks"]]

    def locked_rows(self) -> list[str]:
        return [lock["row"] for lock in self._read("/tx/v1/locks?limit=1000")[1]["locks"]]

    def leader(self) -> Member:
        def leaders() -> list[Member]:
            return [node for node in self.nodes if node.get("/raft/tx")["leading"]]

        return eventually("the coordinator has a leader", leaders, ignore=(OSError,))[0]

    def _next_node(self) -> Member:
        running = [node for node in self.nodes if node.is_running()]
        return running[next(self._turns) % len(running)]

    def _read(self, path: str, node: Member | None = None) -> tuple[int, Any]:
        """Waits for a response that is not stale."""

        def request() -> tuple[int, Any]:
            target = node or self._next_node()
            with target.host.entered(), contextlib.closing(http.client.HTTPConnection(target.admin, timeout=TIMEOUT_S)) as connection:
                connection.request("GET", path)
                response = connection.getresponse()
                body = response.read()

            if response.status not in (200, 404) or response.getheader("diwan-stale"):
                raise OSError(f"status {response.status}, stale: {response.getheader('diwan-stale')}: {body!r}")
            return response.status, json.loads(body)

        return eventually(f"GET {path}", request, interval_s=0.2, ignore=(OSError, http.client.HTTPException))
