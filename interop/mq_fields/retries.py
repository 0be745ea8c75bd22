"""Scenarios in which a listener fails: retries and dead letters."""

from testkit import poll

from .jvm import Callback, struct
from .messages import Transactions, send_delayed, use_pop
from .run import DELIVERY_TIMEOUT_S, Consumer, Run, outcome
from .sends import send


def send_any_kind(run: Run) -> None:
    """Sends one message, whose kind the seed chooses."""
    kind = run.choose("kind", ["plain", "batch", "delay level", "transaction"])
    if kind == "transaction":
        Transactions(run).send(run.message(), ["COMMIT_MESSAGE"])
    elif kind == "delay level":
        send_delayed(run, run.message(DELAY=1))
    else:
        send(run, [run.message()] if kind == "batch" else run.message())


def record_dead_letter(run: Run) -> None:
    topic = f"%DLQ%{run.group}"

    def has_dead_letter() -> bool:
        table = outcome(run.admin, "examineTopicStats", topic).get("offsetTable", {})
        return any(offsets["maxOffset"] for offsets in table.values())

    exists = poll(has_dead_letter, timeout_s=DELIVERY_TIMEOUT_S / 2, interval_s=0.5)
    run.record("a dead letter exists", exists)
    if not exists:
        return
    run.observe("dead-letter queues", run.admin, "examineTopicStats", topic)
    run.record("dead-letter route", run.admin.call("examineTopicRouteInfo", topic)["queueDatas"])

    # RocketMQ 4 may create the topic as write-only.
    run.admin.call("createAndUpdateTopicConfig", run.master(), struct("TopicConfig", topicName=topic, readQueueNums=1, writeQueueNums=1, perm=6))
    Consumer(run, "dead-letter reader", topic=topic, group=f"{run.group}-reader").record()


def retry(run: Run) -> None:
    run.put_topic()
    failures = run.choose("failures", [1, 2, 3])
    level = run.choose("delay level", [0, 0, 1])

    def handle(_label: str, attempt: int, callback: Callback) -> bool:
        callback.objects[1].set(delayLevelWhenNextConsume=level)
        return attempt > failures

    consumer = Consumer(run, handle=handle)
    send_any_kind(run)
    consumer.record(failures + 1)
    consumer.record_rest()
    run.observe("retry queues", run.admin, "examineTopicStats", f"%RETRY%{run.group}")


def dead_letter(run: Run) -> None:
    run.put_topic()
    retries = run.choose("retries", [0, 1, 2])
    consumer = Consumer(run, handle=lambda *_: False, maxReconsumeTimes=retries)

    send_any_kind(run)
    consumer.record(retries + 1)
    record_dead_letter(run)
    consumer.record_rest()


def immediate_dead_letter(run: Run) -> None:
    def reject(_label: str, _attempt: int, callback: Callback) -> bool:
        callback.objects[1].set(delayLevelWhenNextConsume=-1)
        return False

    run.put_topic()
    consumer = Consumer(run, handle=reject)
    send(run, run.message())
    consumer.record()
    record_dead_letter(run)
    consumer.record_rest()


def ordered_dead_letter(run: Run) -> None:
    """The client retries in place, and then sends a copy to the retry topic."""
    run.put_topic()
    retries = run.choose("retries", [1, 2])
    send_any_kind(run)

    consumer = Consumer(run, handle=lambda label, *_: label != "m1", is_ordered=True, maxReconsumeTimes=retries, suspendCurrentQueueTimeMillis=100)
    consumer.record(retries + 1)
    send(run, run.message())
    consumer.record()
    record_dead_letter(run)
    consumer.record_rest()


def pop_retry(run: Run) -> None:
    run.put_topic()
    use_pop(run)
    consumer = Consumer(run, handle=lambda label, attempt, _: label == "m1" or attempt > 1, clientRebalance=False)

    send_any_kind(run)
    consumer.record()
    send(run, run.message())
    consumer.record(2)
    consumer.record_rest()
