"""Scenarios for each kind of message."""

import base64
import itertools
import queue
import time
from typing import Any

from remoting import now_ms

from .jvm import Callback, Object
from .run import REQUEST_TIMEOUT_MS, Consumer, Message, Run, label_of, outcome
from .sends import MODES, ROUTINGS, next_item, record_result, send
from .systems import DELAY_LEVELS_S

# RocketMQ first stores delayed and half messages in system topics, which all scenarios share.
SHARED_OFFSET = ["queueOffset"]
TIMER_DELAY_S = 4


def plain(run: Run) -> None:
    queues = run.choose("queues", [1, 1, 3, 8])
    run.put_topic(queues, run.choose("type", [None, "NORMAL"]))
    consumer = Consumer(run, messageModel=run.choose("model", ["CLUSTERING", "CLUSTERING", "BROADCASTING"]))

    calls = list(itertools.product(MODES, ROUTINGS if queues == 1 else ROUTINGS[:2]))
    run.random.shuffle(calls)
    for mode, routing in calls:
        send(run, run.message(), mode, routing, run.random.randrange(queues))
        consumer.record()
    consumer.record_rest()


def batch(run: Run) -> None:
    queues = run.choose("queues", [1, 4])
    run.put_topic(queues)
    consumer = Consumer(run)

    for mode in ("sync", "async"):
        messages = [run.message() for _ in range(run.random.randint(1, 4))]
        send(run, messages, mode, "any queue" if queues == 1 else "queue", run.random.randrange(queues))
        run.record(f"order of the {mode} batch", consumer.record(len(messages)))
    consumer.record_rest()


def compressed(run: Run) -> None:
    run.put_topic()
    settings: dict[str, Any] = {"compressType": run.choose("algorithm", ["ZLIB", "LZ4", "ZSTD"])} if run.client == "5.5.0" else {}
    producer = run.start_producer("compressing", **settings)
    consumer = Consumer(run, handle=lambda label, attempt, _: label == "m1" or attempt > 1)

    for deliveries in (1, 2):
        send(run, run.message(run.random.choice([5000, 70_000])), run.random.choice(MODES[:2]), producer=producer)
        consumer.record(deliveries)


def ordered(run: Run) -> None:
    queues = run.choose("queues", [2, 4])
    run.put_topic(queues, run.choose("type", [None, "FIFO"]))
    run.put_group(consumeMessageOrderly=run.choose("ordered group", [False, True]))

    queue_ids = {}
    for _ in range(6):
        key = run.random.randrange(4)
        message = run.message(__SHARDINGKEY=f"order-{key}")
        queue_ids[label_of(message)] = key % queues
        send(run, message, run.random.choice(MODES[:2]), "selector", key)

    consumer = Consumer(run, is_ordered=True)
    run.record("order in each queue", sorted(consumer.record(len(queue_ids)), key=queue_ids.__getitem__))
    consumer.record_rest()


def filtered(run: Run) -> None:
    run.put_topic()
    for tag, price in [("paid", 5), ("shipped", 50), (None, 500), ("paid", None), ("lost", 20), ("paid", 30)]:
        send(run, run.message(TAGS=tag, price=price))

    tags, tag_count = run.choose("tags", [("paid", 3), ("paid || shipped", 4)])
    sql, sql_count = run.choose("SQL92", [("price BETWEEN 10 AND 100", 3), ("TAGS = 'paid' AND price IS NOT NULL", 2)])
    by_tags = Consumer(run, "tag consumer", expression=tags)
    by_sql = Consumer(run, "SQL consumer", group=f"{run.group}-sql", expression=run.jvms[1].type("client.consumer.MessageSelector").get("bySql", sql))
    by_tags.record(tag_count)
    by_sql.record(sql_count)
    by_tags.record_rest()
    by_sql.record_rest()


def send_delayed(run: Run, message: Message) -> None:
    send(run, message, run.random.choice(MODES[:2]), varying=SHARED_OFFSET)
    run.shapes.mark(label_of(message), "the start of its delay")


def delay_level(run: Run) -> None:
    run.put_topic(1, run.choose("type", [None, "DELAY"]))
    consumer = Consumer(run)

    # The highest level applies instead of one that does not exist.
    for level in (run.choose("level", [1, 2]), len(DELAY_LEVELS_S) + run.choose("levels above the highest", [0, 5])):
        send_delayed(run, run.message(DELAY=level))
        consumer.record()

    send(run, run.message(DELAY=0))
    consumer.record()


def timer(run: Run) -> None:
    run.put_topic(1, run.choose("type", [None, "DELAY"]))
    consumer = Consumer(run)

    for name, delay in (("TIMER_DELAY_SEC", TIMER_DELAY_S), ("TIMER_DELAY_MS", TIMER_DELAY_S * 1000)):
        send_delayed(run, run.message(None, **{name: delay}))
        consumer.record()

    due_ms = now_ms() + 2 * TIMER_DELAY_S * 1000 + 1
    run.shapes.name(due_ms, "the requested time")
    send_delayed(run, run.message(TIMER_DELIVER_MS=due_ms))
    consumer.record()

    send(run, run.message(TIMER_DELIVER_MS=now_ms() - 60_000))
    consumer.record()


class Transactions:
    """A transactional producer whose listener follows a list of decisions for each message."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._decisions: dict[str, list[str]] = {}
        self._checks: dict[str, queue.Queue[object]] = {}
        listener = run.jvms[0].listener("TransactionListener", self._decide)
        self._producer = run.start_producer("transactional", "TransactionMQProducer", transactionListener=listener)
        run.announce(self._producer)

    def send(self, message: Message, decisions: list[str]) -> None:
        """The first decision is that of the local transaction, and the others are those of the checks."""
        label = label_of(message)
        self._decisions[label] = list(decisions)
        self._checks[label] = queue.Queue()

        self._run.shapes.mark(label, "the send")
        record_result(self._run, [label], outcome(self._producer, "sendMessageInTransaction", message, None), SHARED_OFFSET)
        for number in range(1, len(decisions)):
            self._run.record(f"check {number} of {label}", next_item(self._checks[label]), SHARED_OFFSET)

    def _decide(self, callback: Callback) -> str:
        message = callback.arguments[0]
        label = label_of(message)
        if not self._decisions[label]:
            # A check can overtake the previous decision.
            return "UNKNOW"

        if callback.method == "executeLocalTransaction":
            self._run.record(f"local transaction of {label}", message)
            self._run.shapes.mark(label, "the local transaction")
        else:
            self._checks[label].put(message)
        return self._decisions[label].pop(0)


def transaction(run: Run) -> None:
    run.put_topic(1, run.choose("type", [None, "TRANSACTION"]))
    consumer = Consumer(run)
    transactions = Transactions(run)

    transactions.send(run.message(), ["ROLLBACK_MESSAGE"])
    transactions.send(run.message(run.choose("size", [20, 6000])), ["COMMIT_MESSAGE"])
    consumer.record()
    consumer.record_rest()


def checked_transaction(run: Run) -> None:
    run.put_topic()
    consumer = Consumer(run)
    transactions = Transactions(run)

    message = run.message(run.choose("size", [20, 6000]))
    transactions.send(message, ["UNKNOW"] * run.choose("checks", [1, 2, 3]) + ["COMMIT_MESSAGE"])
    consumer.record()
    transactions.send(run.message(), ["UNKNOW", "ROLLBACK_MESSAGE"])
    consumer.record_rest()


def postponed_check(run: Run) -> None:
    run.put_topic()
    consumer = Consumer(run)
    transactions = Transactions(run)

    immunity_s = run.choose("immunity", [9, 12])
    started = time.monotonic()
    transactions.send(run.message(CHECK_IMMUNITY_TIME_IN_SECONDS=immunity_s), ["UNKNOW", "COMMIT_MESSAGE"])
    run.record("the check waits", time.monotonic() - started >= immunity_s)
    consumer.record()


def request_reply(run: Run) -> None:
    run.put_topic()
    replier = run.start_producer("replier", host=1)

    def reply(label: str, _attempt: int, callback: Callback) -> bool:
        # The class of the listener's own list is not public.
        request = Object(replier.jvm, "java.util.ArrayList").get("new", callback.objects[0]).get("get", 0)
        response = replier.jvm.type("client.utils.MessageUtil").get("createReplyMessage", request, base64.b64encode(b"done").decode())
        response.call("putUserProperty", "label", f"reply to {label}")
        run.shapes.mark(f"reply to {label}", "the send")
        # The client chooses any queue of the reply topic, which all scenarios share.
        record_result(run, [f"reply to {label}"], outcome(replier, "send", response), ["queueId", "queueOffset"])
        return True

    consumer = Consumer(run, handle=reply)
    run.announce(run.producer)
    for mode in ("sync", "async"):
        message = run.message()
        run.shapes.mark(label_of(message), "the send")
        run.record(f"{mode} reply", request(run.producer, message, mode), ["queueId"])
        consumer.record()


def request(producer: Object, message: Message, mode: str) -> Any:
    if mode == "sync":
        return outcome(producer, "request", message, REQUEST_TIMEOUT_MS)

    replies: queue.Queue[object] = queue.Queue()

    def on_reply(callback: Callback) -> None:
        # Some releases also call the listener without a reply when the send has succeeded.
        if callback.arguments[0] is not None:
            replies.put(callback.arguments[0])

    return outcome(producer, "request", message, producer.jvm.listener("RequestCallback", on_reply), REQUEST_TIMEOUT_MS) or next_item(replies)


def use_pop(run: Run) -> None:
    run.put_group()
    run.admin.call("setMessageRequestMode", run.master(), run.topic, run.group, "POP", 0, REQUEST_TIMEOUT_MS)


def priority(run: Run) -> None:
    queues = run.choose("queues", [3, 4, 8])
    run.put_topic(queues, "PRIORITY")
    use_pop(run)
    run.observe("topic", run.admin, "examineTopicConfig", run.master(), run.topic)

    priorities = [0, queues - 1, queues + 3, *(run.random.randrange(queues) for _ in range(4)), None]
    run.random.shuffle(priorities)
    for level in priorities:
        send(run, run.message(_SYS_MSG_PRIORITY_=level), run.random.choice(MODES[:2]), queue_id=run.random.randrange(queues))

    consumer = Consumer(run, clientRebalance=False)
    run.record("order", consumer.record(len(priorities)))
    consumer.record_rest()


def priority_in_other_topic(run: Run) -> None:
    """The remoting protocol does not check the type of a message against that of its topic."""
    run.put_topic(4, run.choose("type", [None, "NORMAL"]))
    consumer = Consumer(run)

    for properties in ({}, {"__SHARDINGKEY": "order-1"}):
        send(run, run.message(None, _SYS_MSG_PRIORITY_=run.random.randint(1, 5), **properties))
        consumer.record()

    send_delayed(run, run.message(_SYS_MSG_PRIORITY_=2, DELAY=1))
    consumer.record()
