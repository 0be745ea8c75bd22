"""The ways in which Amazon's documentation allows S3 to fail a valid request."""

import dataclasses
import enum
from collections.abc import Callable
from random import Random

from ..history import now_s


class Fault(enum.Enum):
    NONE = enum.auto()
    SLOW_DOWN = enum.auto()
    INTERNAL_ERROR = enum.auto()
    # Only a conditional write gets this error, which asks the client to repeat it.
    CONFLICT = enum.auto()
    # With the remaining faults, the request takes effect.
    ERROR_AFTER_EXECUTION = enum.auto()
    LOST_RESPONSE = enum.auto()
    CUT_RESPONSE = enum.auto()

    @property
    def error(self) -> tuple[int, str] | None:
        """The status and the code with which the store rejects the request."""
        errors = {
            Fault.SLOW_DOWN: (503, "SlowDown"),
            Fault.INTERNAL_ERROR: (500, "InternalError"),
            Fault.CONFLICT: (409, "ConditionalRequestConflict"),
        }
        return errors.get(self)


@dataclasses.dataclass
class Outage:
    """A period in which all requests fail. It starts after some requests, so that it interrupts their work."""

    fault: Fault
    duration_s: float
    requests_before: int
    ends_s: float | None = None

    def is_active(self) -> bool:
        self.requests_before -= 1
        if self.requests_before < 0 and self.ends_s is None:
            self.ends_s = now_s() + self.duration_s
        return self.ends_s is not None and now_s() < self.ends_s


@dataclasses.dataclass
class StoreFaults:
    """The current behaviour of a store. By default it has no faults."""

    # Selects the clients by their addresses.
    affects: Callable[[str], bool] = lambda _: True
    outage: Outage | None = None
    # The share of the requests that get one of the faults.
    probability: float = 0
    latency_s_max: float = 0
    page_keys_max: int | None = None
    random: Random = dataclasses.field(default_factory=Random)

    def draw(self, client_ip: str, is_conditional_write: bool) -> tuple[float, Fault]:
        """Returns the delay and the fault of a request."""
        if not self.affects(client_ip):
            return 0, Fault.NONE

        delay_s = self.random.uniform(0, self.latency_s_max)
        if self.outage and self.outage.is_active():
            return delay_s, self.outage.fault
        if self.random.random() >= self.probability:
            return delay_s, Fault.NONE

        faults = [fault for fault in Fault if fault is not Fault.NONE and (is_conditional_write or fault is not Fault.CONFLICT)]
        return delay_s, self.random.choice(faults)
