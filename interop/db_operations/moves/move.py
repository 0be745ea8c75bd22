"""The servers of all seeds, and the operator's commands during the move of one seed."""

import contextlib
import itertools
import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from testkit import TIMEOUT_S, Node, eventually, eventually_equal

from ..deployment import Proxy
from ..servers import PASSWORD, Database, Shard, create_empty
from .judge import Judge
from .layouts import DATABASE_PREFIX, Layout, Side
from .tables import TABLES
from .workload import Workload

SERVER_OPTIONS = "--max-connections=500"
# At this rate, the copy takes several seconds.
SLOW_RATE = 600
FULL_RATE = 1_000_000
# The test does not judge the length of the pause, because it shares its cores. The benchmark does.
PATIENT_DEADLINE = "20s"

Status = dict[str, Any]


class Servers:
    """Two replicated pairs, and the judge's database."""

    def __init__(self, directory: Path) -> None:
        empty = directory / "empty"
        create_empty(empty)
        self.reference = Database("reference", directory, "--skip-log-bin --skip-read-only")
        self.reference.copy_from(empty)
        self.reference.spawn()

        self.pairs = [Shard(f"pair_{number}", directory, empty, SERVER_OPTIONS) for number in range(2)]
        for pair in self.pairs:
            pair.primary.root()(f"GRANT ALL ON `{DATABASE_PREFIX}%`.* TO app", "GRANT REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO app")
        self.reference.wait_until_ready()

    def create_databases(self, layout: Layout) -> None:
        for pair in self.pairs:
            root = pair.primary.root()
            for (name,) in root(f"SHOW DATABASES LIKE '{DATABASE_PREFIX}%'"):
                root(f"DROP DATABASE {name}")
        for source in layout.sources():
            source.servers.primary.root()(f"CREATE DATABASE {source.database}")

    def synchronise(self) -> None:
        for pair in self.pairs:
            pair.synchronise()

    def prepared_branches(self) -> list[bytes]:
        return [row[3] for pair in self.pairs for row in pair.primary.root()("XA RECOVER")]

    def stop(self) -> None:
        for server in [self.reference, *(member for pair in self.pairs for member in pair.members)]:
            server.kill()


class Result(NamedTuple):
    code: int
    output: str
    errors: str

    def json(self) -> dict[str, Any]:
        return json.loads(self.output.strip() or "{}")

    def __str__(self) -> str:
        return " ".join(f"exit code {self.code}: {self.errors} {self.output}".split())[:1500]


class Command:
    """A run of `diwan db move` in the background."""

    def __init__(self, words: list[str]) -> None:
        self.process = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def is_running(self) -> bool:
        return self.process.poll() is None

    def wait(self) -> Result:
        try:
            output, errors = self.process.communicate(timeout=2 * TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            last_lines = self.process.communicate()[1].splitlines()[-5:]
            raise AssertionError(f"WRONG: {self.process.args!r} does not return; its last lines are {last_lines}") from None
        return Result(self.process.returncode, output, errors)


class Move:
    """A node and two proxies that start on the old side, with their clients."""

    def __init__(self, binary: str, directory: Path, servers: Servers, layout: Layout, seed: int, delay_s: float) -> None:
        self.binary = binary
        self.directory = directory
        self.servers = servers
        self.layout = layout
        self.random = Random(f"{seed} move")
        self.active = layout.old
        # After a failure, the move may refuse commands until it has recovered.
        self.is_recovering = False
        self.is_verified = False
        # Numbers for the rows and columns that only one step changes.
        self.idle_keys = itertools.count(2)

        self.judge = Judge(servers.reference, layout)
        self.old_configuration = layout.old.configuration()
        self.new_configuration = directory / "new.yaml"
        self.new_configuration.write_text(f"{layout.new.configuration()}authority: {{users: [{{user: app@%, password: {PASSWORD}, admin: true}}]}}\n")

        self.node = Node(binary, directory / "node", roles=["db"])
        self.proxies = [Proxy(binary, directory, self.old_configuration, self.node, "--pool") for _ in range(2)]
        self.workload = Workload(self.proxies, seed, delay_s)

    @contextlib.contextmanager
    def deployed(self) -> Iterator[None]:
        with contextlib.ExitStack() as running:
            running.enter_context(self.node.spawn())
            self.servers.create_databases(self.layout)
            self.judge.create_tables()
            self.servers.synchronise()
            self.node.wait_until_ready()

            for proxy in self.proxies:
                running.enter_context(proxy.spawn())
            for proxy in self.proxies:
                proxy.wait_until_ready()
            yield

    @property
    def inactive(self) -> Side:
        return self.layout.other(self.active)

    @property
    def exchange_verb(self) -> str:
        return "switch" if self.active is self.layout.old else "revert"

    def spawn(self, verb: str, *options: object, proxy: Proxy | None = None) -> Command:
        # The seed's generator is not used, because the number of commands depends on the timing.
        admin = (proxy or Random().choice(self.proxies)).admin
        return Command([self.binary, "db", "move", verb, str(self.new_configuration), "--admin", admin, "--json", *map(str, options)])

    def run(self, verb: str, *options: object, proxy: Proxy | None = None) -> Result:
        return self.spawn(verb, *options, proxy=proxy).wait()

    def require(self, verb: str, *options: object) -> dict[str, Any]:
        """Runs a command that must succeed, and returns its JSON."""
        if self.is_recovering:
            result = eventually(f"{verb} succeeds", lambda: self.run(verb, *options), lambda result: result.code == 0, interval_s=0.5)
        else:
            result = self.run(verb, *options)
        assert result.code == 0, f"WRONG: {verb} has failed with {result}"
        return result.json()

    def require_refusal(self, situation: str, verb: str, *options: object) -> None:
        result = self.run(verb, *options)
        assert result.code == 1, f"WRONG: {verb} must be refused {situation}, but has ended with {result}"

    def status(self, proxy: Proxy | None = None) -> Status:
        result = self.run("status", proxy=proxy)
        return result.json() or {"phase": None, "error": result.errors}

    def wait_for_phase(self, *phases: str) -> Status:
        return eventually(f"the phase is one of {phases}", self.status, lambda status: status["phase"] in phases, interval_s=0.2)

    def runs_move(self, proxy: Proxy) -> bool:
        return str(proxy.port) in self.status(proxy).get("proxy", "")

    def find_mover(self) -> Proxy:
        return eventually("a proxy runs the move", lambda: list(filter(self.runs_move, self.proxies)))[0]

    def other_proxy(self, proxy: Proxy) -> Proxy:
        return next(other for other in self.proxies if other is not proxy)

    def set_rate(self, rows_per_second: int, *options: str) -> None:
        self.require("start", "--rows-per-second", rows_per_second, *options)

    def note_failure(self) -> None:
        self.is_recovering = True
        self.is_verified = False

    def require_no_difference(self, result: Result) -> None:
        assert not result.json().get("differences"), f"WRONG: verify has found a difference that the move has caused: {result}"

    def verify(self) -> None:
        """Requires a verification without differences. Only a failure excuses a refusal, and nothing excuses a difference."""

        def attempt() -> Result:
            self.wait_for_phase("following", "verifying")
            result = self.run("verify")
            if result.code != 0:
                self.require_no_difference(result)
                assert self.is_recovering, f"WRONG: verify has failed with {result}"
                print(f"  verify: {result!s:.200}")
            return result

        eventually("verify succeeds", attempt, lambda result: result.code == 0, interval_s=0.5)
        self.is_verified = True

    def prepare_exchange(self) -> None:
        if not self.is_verified:
            self.verify()
        self.servers.synchronise()

    def exchange(self) -> None:
        """Switches or reverts. Without an earlier failure, the first attempt must succeed and no client may notice it."""
        goal, verb = self.inactive, self.exchange_verb
        if not self.is_recovering:
            self.prepare_exchange()
            with self.workload.expecting_no_errors(verb):
                pause_ms = self.require(verb, "--deadline", PATIENT_DEADLINE)["pause_ms"]
            print(f"  {verb}: paused for {pause_ms} ms")
            self.expect_active(goal)
            return

        deadline = time.monotonic() + TIMEOUT_S
        while self.active is not goal:
            self.prepare_exchange()
            result = self.run(verb, "--deadline", PATIENT_DEADLINE)
            print(f"  {verb}: {result!s:.200}")
            self.accept_outcome(result)
            assert self.active is goal or time.monotonic() < deadline, f"WRONG: {verb} keeps failing with {result}"
            self.is_verified = self.active is goal
        self.is_recovering = False

    def accept_outcome(self, result: Result) -> None:
        """Finds the active side after a switch or revert that may have been interrupted."""
        if result.code == 0:
            self.expect_active(self.inactive)
            return

        self.workload.wait_for_progress()
        is_switched = self.wait_for_phase("copying", "following", "verifying")["is_switched"]
        self.expect_active(self.layout.new if is_switched else self.layout.old)

    def expect_active(self, side: Side) -> None:
        """Requires that clients use this side, and that a direct client finds no table of the other."""
        self.active = side
        self.workload.wait_for_progress()
        is_switched = side is self.layout.new
        eventually_equal("is_switched on both proxies", lambda: [self.status(proxy).get("is_switched") for proxy in self.proxies], [is_switched] * 2)

        clients = {source: source.client("app") for source in self.inactive.sources}
        for table in TABLES:
            for node in (node for node in self.inactive.nodes(table) if not self.layout.is_shared(table, node)):
                error = clients[node.source].error(f"DELETE FROM {node.table} WHERE FALSE")
                assert "doesn't exist" in error, f"WRONG: a direct write to {node} has failed with {error}"

    def compare(self) -> int:
        """Compares the active side with the judge's database. The writers must have stopped."""
        eventually_equal("the prepared branches", self.servers.prepared_branches, [])
        self.judge.replay(self.workload.history, self.active)
        return self.judge.compare(self.active)
