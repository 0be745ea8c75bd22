"""The clients that run throughout a seed. Each one verifies its own part of the history."""

from .configurations import Configurations
from .jobs import Jobs
from .messages import DelayedMessages, OrderedMessages, PlainMessages, TransactionalMessages
from .registrations import Registrations
from .transfers import Transfers
from .watches import Watches
from .workload import Workload

WORKLOADS: list[type[Workload]] = [
    Configurations,
    Watches,
    Registrations,
    Transfers,
    Jobs,
    PlainMessages,
    DelayedMessages,
    TransactionalMessages,
    OrderedMessages,
]
