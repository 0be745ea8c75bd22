"""The scenarios of a seed. Each scenario draws its own settings, messages and calls."""

from collections.abc import Callable
from typing import NamedTuple

from . import admin, messages, offsets, retries
from .run import Run
from .systems import RELEASE_4, RELEASE_5

CLIENTS = ["5.5.0", "5.2.0", "4.9.8"]


class Scenario(NamedTuple):
    function: Callable[[Run], None]
    # RocketMQ 4 lacks the feature, although its client can use it.
    needs_server_5: bool = False
    needs_client_5: bool = False
    stops_a_node: bool = False

    @property
    def name(self) -> str:
        return self.function.__name__.replace("_", "-") + ("-without-a-node" if self.stops_a_node else "")

    def runs_on(self, system: str) -> bool:
        return system != RELEASE_4 or not self.needs_server_5


# The longest ones start first.
SCENARIOS = [
    Scenario(offsets.member_expiry),
    Scenario(offsets.stuck_reset),
    Scenario(offsets.broadcast_reset),
    Scenario(retries.pop_retry, needs_client_5=True),
    Scenario(offsets.reset),
    Scenario(offsets.lite_pull),
    Scenario(messages.checked_transaction),
    Scenario(messages.timer, needs_server_5=True),
    Scenario(messages.postponed_check),
    Scenario(offsets.restart),
    Scenario(retries.retry),
    Scenario(retries.dead_letter),
    Scenario(retries.ordered_dead_letter),
    Scenario(retries.immediate_dead_letter),
    Scenario(admin.group_queries),
    Scenario(messages.delay_level),
    Scenario(messages.priority, needs_client_5=True),
    Scenario(messages.priority_in_other_topic, needs_server_5=True),
    Scenario(messages.plain),
    Scenario(messages.batch),
    Scenario(messages.compressed),
    Scenario(messages.ordered),
    Scenario(messages.filtered),
    Scenario(messages.transaction),
    Scenario(messages.request_reply),
    Scenario(admin.created_topic),
    Scenario(admin.topic_settings),
    Scenario(admin.group_settings),
    Scenario(admin.message_queries),
    Scenario(admin.broadcast_queries),
    Scenario(offsets.handover),
    Scenario(retries.immediate_dead_letter, stops_a_node=True),
    Scenario(messages.transaction, stops_a_node=True),
]


def client_of(seed: int) -> str:
    return CLIENTS[(seed - 1) % len(CLIENTS)]


def releases_of(client: str) -> list[str]:
    """Returns the releases of RocketMQ whose values are accepted. An application with client 4 may come from either."""
    return [RELEASE_5, RELEASE_4] if client.startswith("4.") else [RELEASE_5]


def scenarios_of(seed: int, client: str) -> list[Scenario]:
    # The expiry takes over two minutes, and has no choices.
    omitted = [] if seed % 4 == 1 else [offsets.member_expiry]
    return [scenario for scenario in SCENARIOS if scenario.function not in omitted and not (scenario.needs_client_5 and client.startswith("4."))]
