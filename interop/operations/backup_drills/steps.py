"""The steps that a drill draws from. The runner judges the backups after each one, and then ends its faults."""

import dataclasses
import functools
from collections.abc import Callable

from . import damage, forks, interruptions, moves
from .drill import Drill


@dataclasses.dataclass(frozen=True)
class Step:
    perform: Callable[[Drill], None]
    weight: float = 1
    needs_queue: bool = False
    # Such a step waits for the next verification, so a seed draws at most one.
    is_slow: bool = False


DAMAGED_FILES = [
    ("upload", damage.select_upload, 0.35),
    ("backup", damage.select_backup, 0.25),
    ("segment", damage.select_segment, 0.15),
]
DAMAGES = [("corrupt", damage.flip_bit), ("truncated", damage.truncate), ("lost", damage.delete)]

STEPS = {
    "change-path": Step(moves.change_path, weight=0.5),
    "change-endpoint": Step(moves.change_endpoint),
    "move-back": Step(moves.move_back),
    "virtual-addressing": Step(moves.use_virtual_addressing, weight=0.5),
    "empty": Step(damage.empty),
    "empty-while-idle": Step(damage.empty_while_idle, weight=0.5),
    "revert": Step(forks.revert_disks, weight=1.5),
    "clone": Step(forks.run_clone, weight=1.5),
    "racing-clone": Step(forks.run_racing_clone),
    "takeover": Step(forks.take_over),
    "kill-leaders": Step(interruptions.kill_leaders),
    "unreliable-store": Step(interruptions.make_store_unreliable, weight=1.5),
    "move-to-unreliable-store": Step(interruptions.move_to_unreliable_store),
    "throttled-restore": Step(interruptions.throttle_restore, weight=0.5),
    "object-lock": Step(interruptions.lock_objects, weight=0.5),
    **{
        f"{adjective}-{kind}": Step(functools.partial(damage.damage_file, select, operation), weight, needs_queue=kind == "segment", is_slow=True)
        for kind, select, weight in DAMAGED_FILES
        for adjective, operation in DAMAGES
    },
}
