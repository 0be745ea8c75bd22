"""Derives the steps and the layout of a drill from its seed."""

import dataclasses
from random import Random
from typing import Self

from .steps import STEPS

STEP_COUNT = 2


@dataclasses.dataclass(frozen=True)
class DrillPlan:
    seed: int
    steps: tuple[str, ...]

    @classmethod
    def parse(cls, seed: int, text: str) -> Self:
        steps = tuple(text.split(","))
        if unknown := [step for step in steps if step not in STEPS]:
            raise ValueError(f"unknown step {unknown[0]!r}: --help lists the steps of the backup drills")
        return cls(seed, steps)

    @classmethod
    def draw(cls, seed: int) -> Self:
        random = Random(f"{seed} drill")
        steps: list[str] = []
        for _ in range(STEP_COUNT):
            has_slow_step = any(STEPS[name].is_slow for name in steps)
            weights = [0 if step.is_slow and has_slow_step else step.weight for step in STEPS.values()]
            steps += random.choices(list(STEPS), weights)
        return cls(seed, tuple(steps))

    def __str__(self) -> str:
        traits = {"a queue": self.has_queue, "encryption": self.is_encrypted, "a bucket": self.starts_with_bucket}
        layout = ["one node" if self.member_count == 1 else "three nodes", *(name for name, is_present in traits.items() if is_present)]
        return f"seed {self.seed}: {self.steps_text} ({', '.join(layout)})"

    @property
    def steps_text(self) -> str:
        return ",".join(self.steps)

    @property
    def member_count(self) -> int:
        return 3 if self._has("three members", 0.25) else 1

    @property
    def has_queue(self) -> bool:
        return self._has("queue", 0.25) or any(STEPS[name].needs_queue for name in self.steps)

    @property
    def is_encrypted(self) -> bool:
        return self._has("encryption", 0.25)

    @property
    def starts_with_bucket(self) -> bool:
        return self._has("bucket", 0.65)

    def _has(self, trait: str, probability: float) -> bool:
        return Random(f"{self.seed} {trait}").random() < probability
