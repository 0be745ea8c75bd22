"""Draws the settings, the transfers and their disturbances from a seed."""

import random
from dataclasses import dataclass
from typing import Any, Literal

from .definitions import SIGNALS, TRANSFERS, WAIT_TIMEOUT_S

TRANSFER_COUNT = 36
START_PERIOD_S = 4.0
OPERATOR_PERIOD_S = 6.0

# A participant responds with 500 before or after its booking, or books after the call has timed out.
Fault = Literal["before", "after", "slow"]
Repetition = Literal["same", "other input", "other ID", "other business key"]
Timing = Literal["early", "prompt", "at the deadline", "late", "lost"]

FAULTS: tuple[Fault, ...] = ("before", "after", "after", "slow")
REPETITIONS: tuple[Repetition, ...] = ("same", "other input", "other ID", "other business key")
TIMINGS: tuple[Timing, ...] = ("early", "prompt", "at the deadline", "at the deadline", "late", "lost")
VERBS = ("forward", "forward", "forward", "skip", "skip", "compensate", "compensate", "forget", "reload")
# No booking depends on `memo`.
CHANGED_VARIABLES = (None, None, None, None, "memo", "memo", "cents", "half", "from", "to")


@dataclass(frozen=True)
class Command:
    after_s: float
    verb: str
    changed_variable: str | None
    # Whether the operator first reloads the saga, in case it has left memory.
    reloads_first: bool


@dataclass(frozen=True)
class Signal:
    """An approver's decision, or a provider's callback."""

    timing: Timing
    # The time from the booking that precedes the wait to the signal.
    delay_s: float
    is_positive: bool
    count: int
    uses_business_key: bool


@dataclass(frozen=True)
class Transfer:
    name: str
    machine: str
    cents: int
    business_key: str | None
    start_s: float
    # The faults of each action's first calls.
    faults: dict[str, list[Fault]]
    # The variable that names a frozen account, and the time after the start at which it thaws.
    frozen: str | None
    thaws_after_s: float
    commands: list[Command]
    repetitions: list[tuple[float, Repetition]]
    signal: Signal | None

    def account(self, role: str) -> str:
        return f"{self.name}-{role}"

    @property
    def params(self) -> dict[str, Any]:
        return {role: self.account(role) for role in ("from", "other", "to")} | {"cents": self.cents, "half": self.cents // 2, "memo": 0}

    @property
    def changes(self) -> dict[str, int]:
        """The change of each account if the transfer succeeds."""
        payers = ["from", "other"] if self.machine == "fork" else ["from"]
        return {self.account(role): -self.cents // len(payers) for role in payers} | {self.account("to"): self.cents}


@dataclass(frozen=True)
class Plan:
    logs: int
    keep_ended_ms: int
    leader_kill_s: float
    # Whether the killed leader stays down until it needs a snapshot to catch up.
    returns_by_snapshot: bool
    snapshots_before_restart: bool
    transfers: list[Transfer]


def draw(seed: int, *, has_waits: bool) -> Plan:
    rng = random.Random(seed)
    machines = [*TRANSFERS, *(2 * list(SIGNALS) if has_waits else [])]
    return Plan(
        logs=rng.choice([1, 1, 2, 3]),
        keep_ended_ms=rng.choice([0, 300, 1500, 3000]),
        leader_kill_s=rng.uniform(1, START_PERIOD_S + 3),
        returns_by_snapshot=rng.random() < 0.5,
        snapshots_before_restart=rng.random() < 0.5,
        transfers=[_draw_transfer(rng, f"T{number}", rng.choice(machines)) for number in range(TRANSFER_COUNT)],
    )


def _draw_transfer(rng: random.Random, name: str, machine: str) -> Transfer:
    business_key = rng.choice([None, f"order-{name}"])
    actions = ["debit", "refund", *{"pivot": ["notify"], "blocking": ["block"]}.get(machine, [])]
    actions += ["pay", "query"] if machine == "payment" else ["credit"]
    frozen_roles = [None] * (8 if machine in SIGNALS else 3) + ["to", "to", "other" if machine == "fork" else "from"]
    # The blocking compensation is the remedy for a payee whose account stays frozen.
    thaws_after_s = float("inf") if machine == "blocking" and rng.random() < 0.5 else rng.uniform(0.2, 2)

    command_count = rng.choice([0, 0, 0, 2, 4] if machine in SIGNALS else [0, 2, 4, 8])
    command_times = sorted(OPERATOR_PERIOD_S * rng.random() ** 2 for _ in range(command_count))
    return Transfer(
        name=name,
        machine=machine,
        cents=2 * rng.randint(50, 500),
        business_key=business_key,
        start_s=rng.uniform(0, START_PERIOD_S),
        faults={action: rng.choices(FAULTS, k=rng.randint(1, 2)) for action in actions if rng.random() < 0.3},
        frozen=rng.choice(frozen_roles),
        thaws_after_s=thaws_after_s,
        commands=[Command(after_s, rng.choice(VERBS), rng.choice(CHANGED_VARIABLES), rng.random() < 0.4) for after_s in command_times],
        repetitions=sorted((rng.choice([0, rng.uniform(0, OPERATOR_PERIOD_S)]), rng.choice(REPETITIONS)) for _ in range(rng.randint(0, 3))),
        signal=_draw_signal(rng, business_key is not None) if machine in SIGNALS else None,
    )


def _draw_signal(rng: random.Random, has_business_key: bool) -> Signal:
    timing = rng.choice(TIMINGS)
    delays_s = {
        "early": 0.0,
        "prompt": rng.uniform(0.1, WAIT_TIMEOUT_S / 2),
        "at the deadline": WAIT_TIMEOUT_S + rng.uniform(-0.05, 0.1),
        "late": WAIT_TIMEOUT_S + rng.uniform(0.5, 3),
        "lost": rng.uniform(0, 2 * WAIT_TIMEOUT_S),
    }
    return Signal(timing, delays_s[timing], rng.random() < 0.7, rng.choice([1, 1, 2, 3]), has_business_key and rng.random() < 0.7)
