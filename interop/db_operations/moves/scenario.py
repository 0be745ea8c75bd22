"""The course of one move from `plan` to `finish`, with the steps of a seed at their stages."""

import time
from dataclasses import dataclass
from random import Random
from typing import NamedTuple, Self

from testkit import eventually

from .layouts import LAYOUTS, Side
from .move import FULL_RATE, PATIENT_DEADLINE, SLOW_RATE, Command, Move
from .steps import EXCHANGES, STEPS
from .tables import ACCOUNT, TABLES

# The last commands: switch and finish; switch, revert and finish --cancel; switch, revert, switch and finish.
ENDINGS = ["finish", "cancel", "again"]
WAY_BACK = ["revert", "reverted"]


class Event(NamedTuple):
    step: str
    stage: str

    def __str__(self) -> str:
        return f"{self.step}@{self.stage}"


@dataclass(frozen=True)
class Scenario:
    layout: str
    events: list[Event]
    ending: str

    @classmethod
    def draw(cls, seed: int, steps: list[str] | None, layout: str | None, ending: str | None) -> Self:
        """Draws what the arguments leave open. A step is `NAME` or `NAME@STAGE`."""
        random = Random(seed)
        events = []
        for step in random.sample(sorted(STEPS), random.choice([2, 3])) if steps is None else steps:
            name, _, stage = step.partition("@")
            # A failure has the most ways to do harm during the exchange of the sides.
            stages = STEPS[name].stages + (EXCHANGES if STEPS[name].disturb else [])
            events.append(Event(name, stage or random.choice(stages)))

        needs_replicas = any(STEPS[event.step].changes_primary for event in events)
        needs_way_back = any(event.stage in WAY_BACK for event in events)
        drawn_layout = random.choice([name for name in LAYOUTS if name != "plain" or not needs_replicas])
        drawn_ending = random.choice(ENDINGS[1:] if needs_way_back else ENDINGS)
        return cls(layout or drawn_layout, events, ending or drawn_ending)

    def __str__(self) -> str:
        return f"--layout {self.layout} --ending {self.ending} --steps {' '.join(map(str, self.events))}"

    def run(self, move: Move) -> str:
        """Returns a summary."""
        with move.workload.running():
            self._start(move)
            self._run_stage(move, "copy")
            move.set_rate(FULL_RATE)
            move.wait_for_phase("following")
            if not move.is_verified:
                move.require_refusal("before a verification", "switch")
            self._run_stage(move, "follow")
            self._run_stage(move, "verify")

            self._exchange(move, "switch", move.layout.new)
            self._run_stage(move, "switched")
            if self.ending != "finish":
                self._exchange(move, "revert", move.layout.old)
                self._run_stage(move, "reverted")
            if self.ending == "again":
                move.exchange()

        move.compare()
        # The verification only makes the copy catch up. It fails if it had to repair a row.
        move.verify()
        move.judge.compare(move.inactive, is_parked=True)

        with move.workload.running():
            self._finish(move)
            move.workload.wait_for_progress()
        return f"{move.compare()} rows, {len(move.judge.replayed)} transactions, {len(move.workload.errors)} errors"

    def _start(self, move: Move) -> None:
        def list_tables() -> set[tuple[str, str]]:
            return {(source.database, name) for source in move.layout.sources() for name in source.table_names() - {"diwan_sequence"}}

        before = list_tables()
        move.require("plan")
        assert list_tables() == before, f"WRONG: plan has changed the tables {list_tables() ^ before}"

        move.set_rate(SLOW_RATE)
        eventually("the copy starts", move.status, lambda status: status.get("rows_done") or status["phase"] == "following", interval_s=0.2)

    def _run_stage(self, move: Move, stage: str, goal: Side | None = None) -> None:
        for event in (event for event in self.events if event.stage == stage):
            # An earlier step of this stage may have completed its command.
            if move.active is goal:
                move.exchange()
            if goal:
                move.prepare_exchange()

            print(f"  {event}")
            step = STEPS[event.step]
            if step.act:
                step.act(move)
            else:
                self._disturb(move, event)
            move.workload.wait_for_progress()

    def _exchange(self, move: Move, stage: str, goal: Side) -> None:
        self._run_stage(move, stage, goal)
        if move.active is not goal:
            move.exchange()

    def _disturb(self, move: Move, event: Event) -> None:
        disturb = STEPS[event.step].disturb
        assert disturb
        # The proxy that receives a command takes over the move.
        mover = move.random.choice(move.proxies)

        if event.stage in EXCHANGES:
            command = move.spawn(event.stage, "--deadline", PATIENT_DEADLINE, proxy=mover)
            self._wait_for_exchange(move, command)
            move.note_failure()
            disturb(move, mover)
            result = command.wait()
            print(f"  {event.stage}: {result!s:.200}")
            move.accept_outcome(result)
        elif event.stage == "verify":
            move.wait_for_phase("following")
            move.set_rate(4 * SLOW_RATE)
            command = move.spawn("verify", proxy=mover)
            eventually("the verification starts", lambda: not command.is_running() or move.status()["phase"] == "verifying")
            move.note_failure()
            disturb(move, mover)
            move.set_rate(FULL_RATE)
            move.require_no_difference(command.wait())
        else:
            mover = move.find_mover()
            move.note_failure()
            disturb(move, mover)

    def _wait_for_exchange(self, move: Move, command: Command) -> None:
        """Returns early in the command, after it has parked a source, or after it has activated a target."""
        moment = move.random.choice(["early", "parked", "activated"])
        delay_s = move.random.uniform(0, 0.5) if moment == "early" else move.random.choice([0, 0, 0.02, 0.1])

        if moment != "early":
            node = move.random.choice((move.active if moment == "parked" else move.inactive).nodes(ACCOUNT))
            client = node.source.client()

            def has_arrived() -> bool:
                return ((node.table,) in client("SHOW TABLES")) == (moment == "activated") or not command.is_running()

            eventually(f"a table is {moment}", has_arrived, interval_s=0.002)
        time.sleep(delay_s)

    def _finish(self, move: Move) -> None:
        if move.active is move.layout.old:
            move.require_refusal("while the old tables are in use", "finish")
        finished = move.require("finish", *(["--cancel"] if move.active is move.layout.old else []))

        unused = {move.layout.parked(move.inactive, table, node) for table in TABLES for node in move.inactive.nodes(table)}
        dropped = [str(node) for node in unused if node.table not in node.source.table_names()]
        assert not dropped, f"WRONG: finish has dropped {dropped}"

        # The last comparison shows whether these statements drop too much.
        for address, statement in finished["unused_tables"]:
            source = next(source for source in move.layout.sources() if source.database in f"{address} {statement}")
            source.client("app")(*filter(str.strip, statement.split(";")))
        left = {(source.database, name) for source in move.layout.sources() for name in source.table_names() if name.startswith("diwan_move_")}
        assert not left, f"WRONG: the statements of finish do not drop {left}"
