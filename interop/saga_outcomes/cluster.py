"""Three nodes, their saga API, and the ways in which they lose their memory."""

import contextlib
import functools
import http.client
import json
import random
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import testkit
from testkit import LOOPBACK, Node, eventually, free_port, http_request
from tx_outcomes.history import CLUSTER, History

from .plan import Plan

REQUEST_TIMEOUT_S = 15 * testkit.TIMEOUT_SCALE


@dataclass(frozen=True)
class Response:
    # None if the node has not responded.
    status: int | None
    body: Any

    @property
    def is_definite(self) -> bool:
        return self.status is not None and self.status not in (503, 504)


class Member(Node):
    def __init__(self, binary: Path, directory: Path, plan: Plan) -> None:
        self.saga_api = f"{LOOPBACK}:{free_port()}"
        settings = f"""
            raft.snapshot_keep_entries = 1
            saga.listen = "{self.saga_api}"
            saga.logs = {plan.logs}
            saga.keep_ended_ms = {plan.keep_ended_ms}
        """
        super().__init__(binary, directory, settings, roles=["saga"], log_path=directory.with_suffix(".log"))

    def request(self, method: str, path: str, body: object = None) -> Response:
        text = None if body is None else json.dumps(body)
        try:
            return Response(*http_request(self.saga_api, method, f"/saga/v1{path}", text, {"content-type": "application/json"}, REQUEST_TIMEOUT_S))
        except (OSError, http.client.HTTPException) as error:
            return Response(None, str(error))


class Cluster:
    def __init__(self, binary: Path, directory: Path, plan: Plan, history: History) -> None:
        self._binary = binary
        self._directory = directory
        self._plan = plan
        self._history = history
        self.nodes = [Member(binary, directory / f"node-{number}", plan) for number in range(3)]

    def running_nodes(self) -> list[Member]:
        return [node for node in self.nodes if node.is_running()]

    def any_node(self) -> Member:
        return random.choice(self.running_nodes())

    def request(self, method: str, path: str, body: object = None, node: Member | None = None) -> Response:
        """Repeats an idempotent request until its outcome is known. By default, each attempt goes to a random node."""

        def attempt() -> Response:
            return (node or self.any_node()).request(method, path, body)

        return eventually(f"{method} {path}", attempt, lambda response: response.is_definite, interval_s=0.1)

    def kill_leader(self) -> Member:
        leader = self._leader(random.choice(self._groups()))
        self._history.note(CLUSTER, f"kill the leader, {leader.name}")
        leader.kill()
        return leader

    def take_snapshots(self) -> None:
        self._history.note(CLUSTER, "take snapshots")
        for group in self._groups():
            for node in self.running_nodes():
                # A node rejects the request if it has applied nothing since its last snapshot.
                http_request(node.admin, "POST", f"/raft/{group}/snapshot")

    def make_leader(self, node: Member) -> None:
        """Moves the leadership of all saga logs to a node, so that its state decides each request."""

        def transfer(group: str) -> bool:
            leader = self._leader(group)
            if leader is not node:
                leader.call("POST", f"/raft/{group}/transfer-leader?peer={node.address}")
            return leader is node

        self._history.note(CLUSTER, f"make {node.name} the leader")
        for group in self._groups():
            eventually(f"{node.name} leads {group}", functools.partial(transfer, group), interval_s=0.2, ignore=(OSError,))

    def restart_all(self) -> None:
        self._history.note(CLUSTER, "kill and restart all nodes")
        for node in self.nodes:
            node.kill()
        for node in self.nodes:
            node.spawn()
        for node in self.nodes:
            node.wait_until_ready()

    @contextlib.contextmanager
    def restored(self) -> Iterator[None]:
        """Replaces the cluster with one node that is restored from a backup."""
        self._history.note(CLUSTER, "back up and restore")
        backup = self._directory / "backup.diwan"
        self._run("backup", backup, "--admin", self.any_node().admin)
        for node in self.nodes:
            node.kill()

        copy = Member(self._binary, self._directory / "restored", self._plan)
        self._run("restore", backup, "--data", copy.data, "--node", copy.address)
        with copy:
            self.nodes = [copy]
            yield

    def _run(self, *arguments: str | Path) -> None:
        result = subprocess.run([self._binary, *arguments], capture_output=True, text=True)
        assert result.returncode == 0, f"WRONG: diwan {arguments[0]} failed: {result.stderr}"

    def _groups(self) -> list[str]:
        groups = self.any_node().get("/raft")["groups"]
        return [group for group in groups if group.startswith("saga")]

    def _leader(self, group: str) -> Member:
        def leaders() -> list[Member]:
            return [node for node in self.running_nodes() if node.get(f"/raft/{group}")["leading"]]

        return eventually(f"{group} has a leader", leaders, ignore=(OSError,))[0]
