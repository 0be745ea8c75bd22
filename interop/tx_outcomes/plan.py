"""Draws the transfers of a seed, with their obstacles, commands and kills. The seed does not determine the timing."""

import random
from dataclasses import dataclass, replace
from enum import StrEnum, auto

VERSIONS = ["1.4.2", "1.6.1", "1.8.0", "2.0.0", "2.6.0"]
SERVERS = ["mariadb", "mysql"]
TRANSFERS_PER_SEED = 14
TRANSFERS_ON_HOT_ROWS = 5


class Mode(StrEnum):
    AT = auto()
    XA = auto()
    TCC = auto()


class Ending(StrEnum):
    RETURN = auto()
    THROW = auto()
    # The credit fails before its local commit.
    FAILED_LEG = auto()
    # The credit pauses before its local commit until the transaction has timed out.
    LATE_LEG = auto()
    # The method returns after the transaction has timed out.
    LATE_RETURN = auto()


class Obstacle(StrEnum):
    # SQL outside of any global transaction changes the row of an AT branch.
    DIRTY_ROW = auto()
    # Phase two of a TCC branch fails until the operator removes the cause.
    FAILING = auto()
    SLOW = auto()


class Moment(StrEnum):
    BEGUN = auto()
    HALF_DONE = auto()
    UNDECIDED = auto()
    # Concurrently with the application's commit or rollback.
    DECIDING = auto()
    STUCK = auto()
    ENDED = auto()


class Action(StrEnum):
    COMMIT = auto()
    ROLLBACK = auto()
    RETRY = auto()
    RETRY_BRANCH = auto()
    STOP = auto()
    STOP_BRANCH = auto()
    UNLOCK = auto()
    INSPECT = auto()
    # The operator repeats a rejected commit or rollback with --allow-partial.
    OVERRIDE = auto()
    # Another transfer changes the same rows.
    RIVAL = auto()
    KILL_LEADER = auto()
    KILL_FOLLOWER = auto()
    KILL_INSTANCE = auto()


class Remedy(StrEnum):
    # These three follow the removal of the obstacle.
    RETRY = auto()
    RETRY_BRANCH = auto()
    REPEAT_DECISION = auto()
    # These two follow a repair by hand.
    FORGET_BRANCH = auto()
    FORGET = auto()


KILLS = [Action.KILL_LEADER, Action.KILL_FOLLOWER, Action.KILL_INSTANCE]
COMMANDS = [action for action in Action if action not in (*KILLS, Action.RIVAL)]


@dataclass(frozen=True)
class Leg:
    transfer: str
    mode: Mode
    side: str
    account: str
    amount: int
    instance: int

    @property
    def database(self) -> str:
        return f"{self.mode}_{self.side}"


@dataclass(frozen=True)
class Step:
    moment: Moment
    action: Action
    # The index of the leg whose branch, row or instance the action affects.
    leg: int
    delay_ms: int


@dataclass(frozen=True)
class Transfer:
    name: str
    instance: int
    legs: tuple[Leg, ...]
    ending: Ending = Ending.RETURN
    obstacle: Obstacle | None = None
    obstructed_leg: int = 0
    steps: tuple[Step, ...] = ()
    remedy: Remedy = Remedy.RETRY
    shares_rows: bool = False
    is_rival: bool = False
    # The operator waits until the coordinator itself gives up on the rollback of an unknown XA branch.
    is_patient: bool = False
    # The operator sends decisions to the admin API, as the console does, instead of running `diwan tx`.
    uses_api: bool = False

    @property
    def is_late(self) -> bool:
        return self.ending in (Ending.LATE_LEG, Ending.LATE_RETURN)

    @property
    def timeout_ms(self) -> int:
        return 4_000 if self.is_late else 300_000

    def rival(self, number: int) -> "Transfer":
        name = f"{self.name}r{number}"
        legs = tuple(replace(leg, transfer=name, instance=1 - leg.instance) for leg in self.legs)
        return Transfer(name, 1 - self.instance, legs, shares_rows=True, is_rival=True)

    def __str__(self) -> str:
        parts = [f"{leg.database} on instance {leg.instance}" for leg in self.legs]
        parts.append(f"{self.ending} on instance {self.instance}")
        if self.shares_rows:
            parts.append(f"shares the rows {self.legs[0].account}")
        if self.obstacle:
            parts.append(f"{self.obstacle} in {self.legs[self.obstructed_leg].database}, remedy {self.remedy}")
        parts += [f"{step.action} when {step.moment}" for step in self.steps]
        return f"{self.name}: {', '.join(parts)}"


def version_of(seed: int) -> str:
    return VERSIONS[seed % len(VERSIONS)]


def server_of(seed: int) -> str:
    """Any ten consecutive seeds have all pairs of a version and a server."""
    return SERVERS[seed % len(SERVERS)]


def draw(seed: int) -> list[Transfer]:
    generator = random.Random(seed)
    transfers = [_draw_transfer(generator, f"s{seed}t{number}") for number in range(TRANSFERS_PER_SEED)]

    hot_mode = generator.choice([Mode.AT, Mode.AT, Mode.XA])
    for number in range(TRANSFERS_ON_HOT_ROWS):
        name = f"s{seed}h{number}"
        legs = _draw_legs(generator, name, f"s{seed}hot", [hot_mode, hot_mode])
        ending = generator.choice([Ending.RETURN, Ending.RETURN, Ending.THROW, Ending.FAILED_LEG])
        transfers.append(Transfer(name, generator.randrange(2), legs, ending, shares_rows=True))

    # A kill excuses some errors, so a third of the seeds have none.
    for kill in generator.choices(KILLS, [3, 1, 3], k=generator.choice([0, 1, 2])):
        index = generator.randrange(TRANSFERS_PER_SEED)
        step = _draw_step(generator, generator.choice([Moment.HALF_DONE, Moment.UNDECIDED, Moment.DECIDING, Moment.DECIDING]), kill)
        transfers[index] = replace(transfers[index], steps=(*transfers[index].steps, step))

    is_patient = generator.random() < 0.1
    transfers = [replace(transfer, is_patient=is_patient and transfer.is_late, uses_api=generator.random() < 0.25) for transfer in transfers]
    return [_draw_conflict_with_rollback(generator, f"s{seed}c"), *transfers]


def warm_up(seed: int) -> list[Transfer]:
    """Returns an undisturbed transfer in each mode. The first ones of a JVM take seconds."""
    transfers = []
    for number, mode in enumerate(Mode):
        name = f"s{seed}w{number}"
        transfers.append(Transfer(name, number % 2, (Leg(name, mode, "debit", name, -1, 0), Leg(name, mode, "credit", name, 1, 1))))
    return transfers


def _draw_legs(generator: random.Random, transfer: str, account: str, modes: list[Mode]) -> tuple[Leg, ...]:
    amount = generator.randrange(1, 1000)
    debit = Leg(transfer, modes[0], "debit", account, -amount, generator.randrange(2))
    credit = Leg(transfer, modes[1], "credit", account, amount, generator.randrange(2))
    return debit, credit


def _draw_step(generator: random.Random, moment: Moment, action: Action) -> Step:
    return Step(moment, action, generator.randrange(2), generator.choice([0, 0, 10, 30, 100]))


def _draw_conflict_with_rollback(generator: random.Random, name: str) -> Transfer:
    """A rival meets a lock whose holder is being rolled back. That has its own error code, which differs between clients."""
    legs = _draw_legs(generator, name, name, [Mode.AT, Mode.TCC])
    steps = (_draw_step(generator, Moment.STUCK, Action.RIVAL),)
    return Transfer(name, generator.randrange(2), legs, Ending.THROW, Obstacle.FAILING, 1, steps, generator.choice(list(Remedy)))


def _draw_transfer(generator: random.Random, name: str) -> Transfer:
    modes = [generator.choice(list(Mode))] * 2 if generator.random() < 0.7 else generator.choices(list(Mode), k=2)
    legs = _draw_legs(generator, name, name, modes)
    ending = generator.choices(list(Ending), [8, 3, 1, 1, 2])[0]

    obstacle = None
    obstructed_leg = generator.randrange(2)
    if modes[obstructed_leg] == Mode.AT and generator.random() < 0.6:
        obstacle = Obstacle.DIRTY_ROW
        ending = generator.choices([Ending.THROW, Ending.LATE_RETURN, Ending.RETURN], [5, 1, 1])[0]
    elif modes[obstructed_leg] == Mode.TCC and generator.random() < 0.7:
        obstacle = generator.choice([Obstacle.FAILING, Obstacle.FAILING, Obstacle.SLOW])

    steps = []
    for _ in range(generator.choice([0, 0, 1, 2])):
        moment = generator.choices(list(Moment), [1, 2, 3, 4, 0, 1])[0]
        steps.append(_draw_step(generator, moment, generator.choice(COMMANDS)))
    if obstacle in (Obstacle.DIRTY_ROW, Obstacle.FAILING):
        steps += [_draw_step(generator, Moment.STUCK, action) for action in generator.sample(COMMANDS, generator.randrange(4))]
    if modes[0] == Mode.AT and generator.random() < 0.6:
        steps.append(_draw_step(generator, Moment.STUCK if obstacle else Moment.UNDECIDED, Action.RIVAL))

    # Only its own connection can finish a prepared XA branch in MariaDB, so an operator cannot do that by hand.
    remedies = [remedy for remedy in Remedy if remedy != Remedy.FORGET or Mode.XA not in modes]
    return Transfer(name, generator.randrange(2), legs, ending, obstacle, obstructed_leg, tuple(steps), generator.choice(remedies))
