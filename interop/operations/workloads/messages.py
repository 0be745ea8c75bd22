"""Sends and consumes plain, delayed, transactional, ordered and large messages. Each kind has its own topic."""

import collections
import itertools
import zlib
from collections.abc import Iterator

from testkit import TIMEOUT_SCALE

from ..clients import REQUEST_TIMEOUT_S
from ..clients.rocketmq import PRODUCER_GROUP, TRANSACTION_COMMIT, TRANSACTION_ROLLBACK, Message, Queue, RocketMqClient
from ..history import now_s
from ..invariants import Invariant, expect_empty, expect_success, require
from ..node import Node
from .workload import Workload

BROKER_NAME = "diwan"
DELAY_S = 2
# The nodes round times, and estimate each other's clocks.
DELAY_TOLERANCE_S = 0.5
# The time in which the nodes accept a jump of all clocks, which makes the waiting messages due.
CLOCK_SETTLING_S = 10 * TIMEOUT_SCALE
ORDERING_KEYS = 7
# This amount of messages seals one more segment.
SEGMENT_FILL_MIB = 18

_audit_numbers = itertools.count()


class Messages(Workload):
    """The consumer and the checks that all kinds share. A message's body is its key, followed by `padding`."""

    queue_count = 1
    padding = ""
    timeout_s = REQUEST_TIMEOUT_S

    def start(self) -> None:
        self.prepare()
        expect_success(Invariant.AVAILABILITY, "a group commits its offsets", self._create_lagging_group)

        super().start()
        self.repeat(self._consume)

    def prepare(self) -> None:
        self.cluster.create(f"/mq/v1/topics/{self.name}", {"queues": self.queue_count})
        self.client = RocketMqClient(lambda: self.cluster.access_key, self.timeout_s)
        self.offsets = [0] * self.queue_count
        # The start and the end of the pull that first returned each message.
        self.received: dict[Message, tuple[float, float]] = {}

    def send(self, queue: Queue, key: str, **properties: str) -> None:
        with self.history.record(self.name, key, queue.broker_ip):
            self.client.send(queue, self.name, key + self.padding, **properties)

    def verify_stored(self, node: Node, until_s: float) -> None:
        durable = self.history.durable(self.name, until_s)
        consumed = {message for message, pull in self.received.copy().items() if pull[1] < until_s and not self.history.may_be_lost(*pull)}
        # The group is new, because a restore sends the existing groups back to their stored offsets.
        group = f"audit-{next(_audit_numbers)}"
        offsets = [0] * self.queue_count
        stored: list[Message] = []

        def list_missing() -> list[str]:
            for message in self._pull_remaining(node, group, offsets):
                stored.append(message)

            keys = {message.body for message in stored}
            return [key for key in durable if key not in keys] + [f"consumed {message}" for message in consumed.difference(stored)]

        expect_empty(Invariant.DURABILITY, f"{node} returns all {len(durable)} {self.name} messages", list_missing)

        counts = collections.Counter(message.body for message in set(stored))
        duplicates = [key for key, count in counts.items() if count > 1]
        require(Invariant.INTEGRITY, not duplicates, f"{node} has stored these {self.name} messages twice: {duplicates}")

    def list_later_writes(self, node: Node, since_s: float) -> set[str]:
        stored = self._pull_remaining(node, f"audit-{next(_audit_numbers)}", [0] * self.queue_count)
        return self.history.started_since(self.name, since_s) & {message.body for message in stored}

    def verify_delivered(self, node: Node, until_s: float) -> None:
        durable = set(self.history.durable(self.name, until_s))
        what = f"the consumer receives all {self.name} messages"
        expect_empty(Invariant.DURABILITY, what, lambda: durable - {message.body for message in self.received.copy()})

    def _create_lagging_group(self) -> None:
        """Keeps all messages unconsumed, because a node with a full disk may delete the consumed ones."""
        for queue in range(self.queue_count):
            self._pull(self.cluster.members[0].ip, "lagging", queue, 0, commit=True)

    def _consume(self, ip: str, number: int) -> None:
        queue = number % self.queue_count
        started_s = now_s()
        messages, self.offsets[queue] = self._pull(ip, f"{self.name}-consumer", queue, self.offsets[queue], commit=True)

        for message in messages:
            self.received.setdefault(message, (started_s, now_s()))

    def _pull_remaining(self, node: Node, group: str, offsets: list[int]) -> Iterator[Message]:
        """Reads each queue to its end. It advances `offsets`, so that another call continues after a failed pull."""
        for queue in range(self.queue_count):
            previous_offset = -1
            while offsets[queue] > previous_offset:
                previous_offset = offsets[queue]
                messages, offsets[queue] = self._pull(node.ip, group, queue, previous_offset)
                yield from messages

    def _pull(self, ip: str, group: str, queue: int, offset: int, *, commit: bool = False) -> tuple[list[Message], int]:
        """Pulls messages, verifies their bodies and removes their padding."""
        padded, next_offset = self.client.pull(ip, group, self.name, queue, offset, commit=commit)
        messages = [message._replace(body=message.body.removesuffix(self.padding)) for message in padded]

        attempted = self.history.attempted(self.name)
        for message in messages:
            require(Invariant.INTEGRITY, message.body in attempted, f"{ip} delivered an uncommitted {self.name} message: {message!r:.100}")
        return messages, next_offset


class PlainMessages(Messages):
    name = "plain"
    queue_count = 2

    def write(self, ip: str, number: int) -> None:
        self.send(Queue(BROKER_NAME, number % self.queue_count, ip), str(number))


class DelayedMessages(Messages):
    name = "delayed"

    def write(self, ip: str, number: int) -> None:
        self.send(Queue(BROKER_NAME, 0, ip), str(number), TIMER_DELAY_SEC=str(DELAY_S))

    def verify_delivered(self, node: Node, until_s: float) -> None:
        super().verify_delivered(node, until_s)

        received = self.received.copy()
        writes = self.history.attempted(self.name)
        for message, (_, received_s) in received.items():
            write = writes[message.body]
            if any(abs(received_s - jump_s) < CLOCK_SETTLING_S for jump_s in self.cluster.clock_jumps_s):
                continue

            is_early = received_s < write.started_s + DELAY_S - DELAY_TOLERANCE_S
            require(Invariant.INTEGRITY, not is_early, f"{write} has a delay of {DELAY_S} s, but was delivered at {received_s:.1f} s")


class TransactionalMessages(Messages):
    """Only commits are recorded under this name, so a message that was rolled back or is undecided must not appear."""

    name = "transactional"

    def write(self, ip: str, number: int) -> None:
        key = str(number)
        with self.history.record("half messages", key, ip):
            position = self.client.send(Queue(BROKER_NAME, 0, ip), self.name, key, TRAN_MSG="true", PGROUP=PRODUCER_GROUP)

        decision = self.random.choices([TRANSACTION_COMMIT, TRANSACTION_ROLLBACK, None], weights=[6, 2, 1])[0]
        if decision is not None:
            with self.history.record(self.name if decision == TRANSACTION_COMMIT else "rollbacks", key, ip):
                self.client.end_transaction(ip, position, decision)


class OrderedMessages(Messages):
    """Selects a queue by its index in the route, as RocketMQ's producers do."""

    name = "ordered"
    queue_count = 4

    def write(self, ip: str, number: int) -> None:
        # While an upgrade changes the routes, each message is a sequence of its own.
        was_upgrading = self.cluster.is_upgrading
        queues = self.client.write_queues(ip, self.name)
        ordering_key = f"key-{number % ORDERING_KEYS}"
        sequence = f"upgrade-{number}" if was_upgrading else ordering_key

        self.send(queues[zlib.crc32(ordering_key.encode()) % len(queues)], f"{sequence}/{number}")

    def verify_delivered(self, node: Node, until_s: float) -> None:
        super().verify_delivered(node, until_s)

        received = {message.body: message for message in self.received.copy()}
        newest: dict[str, Message] = {}
        for key in self.history.durable(self.name, until_s):
            message = received[key]
            sequence = key.split("/")[0]
            if previous := newest.get(sequence):
                # Queues are consumed independently, so a change of queue loses the order.
                is_ordered = message.queue == previous.queue and message.offset > previous.offset
                require(Invariant.ORDER, is_ordered, f"{message} was sent after {previous}")
            newest[sequence] = message


class LargeMessages(Messages):
    """Fills segments on demand. The topic has no consumer, so only the retention time protects its messages."""

    name = "large"
    padding = "." * (1 << 20)
    timeout_s = 5 * REQUEST_TIMEOUT_S

    def start(self) -> None:
        self.prepare()
        self.numbers = itertools.count()

    def write(self, ip: str, number: int) -> None:
        self.send(Queue(BROKER_NAME, 0, ip), str(number))

    def fill(self, node: Node, size_mib: int) -> None:
        for _ in range(size_mib):
            expect_success(Invariant.AVAILABILITY, f"{node} accepts a large message", lambda: self.write(node.ip, next(self.numbers)))
