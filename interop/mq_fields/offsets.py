"""Scenarios for a group's position and members: resets, stops and restarts."""

import contextlib
import json
import time

from remoting import ONE_WAY_FLAG, Code, Connection, now_ms, subscription
from testkit import eventually, poll

from .run import DELIVERY_TIMEOUT_S, Consumer, Run, label_of, outcome
from .sends import send
from .systems import DIWAN

MEMBER_EXPIRY_S = 120
HANDOVERS = 20
STARTS = ["CONSUME_FROM_FIRST_OFFSET", "CONSUME_FROM_LAST_OFFSET", "CONSUME_FROM_TIMESTAMP"]


def send_several(run: Run, count: int, queues: int = 1) -> None:
    for number in range(count):
        send(run, run.message(), queue_id=number % queues)


def pause_for_time() -> int:
    """Returns a time that separates the earlier messages from the later ones."""
    time.sleep(1.5)
    time_ms = now_ms()
    time.sleep(1.5)
    return time_ms


def restart(run: Run) -> None:
    queues = run.choose("queues", [1, 2, 4])
    is_ordered = run.choose("ordered", [False, True])
    run.put_topic(queues)
    send_several(run, 4, queues)

    first = Consumer(run, "first consumer", is_ordered=is_ordered, consumeFromWhere=run.choose("start", STARTS))
    first.record(4)
    run.await_offsets(4)
    first.stop()

    send_several(run, 3, queues)
    run.await_end(7)
    run.observe("progress while stopped", run.admin, "examineConsumeStats", run.group, run.topic)
    run.observe("connections while stopped", run.admin, "examineConsumerConnectionInfo", run.group)

    second = Consumer(run, "second consumer", is_ordered=is_ordered, host=0)
    second.record(3)
    second.record_rest()


def reset(run: Run) -> None:
    queues = run.choose("queues", [1, 2])
    run.put_topic(queues)
    consumer = Consumer(run)
    send_several(run, 2, queues)
    time_ms = pause_for_time()
    send_several(run, 2, queues)
    consumer.record(4)
    run.await_offsets(4)

    target, count = run.choose("target", [("middle", 2), ("start", 4)])
    time_ms = time_ms if target == "middle" else time_ms - 600_000
    if run.choose("running", [True, False]):
        run.observe("reset", run.admin, "resetOffsetByTimestamp", run.topic, run.group, time_ms, True)
    else:
        consumer.stop()
        run.observe("reset", run.admin, "resetOffsetByTimestampOld", run.group, run.topic, time_ms, True)
        run.await_offsets(4 - count)
        consumer = Consumer(run, "restarted consumer")
    consumer.record(count)
    consumer.record_rest()


def broadcast_reset(run: Run) -> None:
    run.put_topic()
    consumers = [Consumer(run, f"consumer {host}", host=host, messageModel="BROADCASTING") for host in (0, 1)]
    send_several(run, 2)
    for consumer in consumers:
        consumer.record(2)

    run.observe("reset", run.admin, "resetOffsetByTimestamp", run.topic, run.group, now_ms() - 600_000, True)

    def repeating() -> int:
        return sum(consumer.attempts["m2"] > 1 for consumer in consumers)

    run.promise("consumers that start again", poll(repeating, lambda count: count == 2, timeout_s=DELIVERY_TIMEOUT_S), 2)


def stuck_reset(run: Run) -> None:
    """The consumer's buffer is full, so it sends no pull whose response could carry the new offset."""
    run.put_topic()
    run.producer.call("send", [run.message(1) for _ in range(run.choose("backlog", [80, 150]))])
    consumer = Consumer(run, handle=lambda label, *_: label != "m1", is_ordered=True, pullThresholdForQueue=10, consumeConcurrentlyMaxSpan=10)
    eventually("the consumer is stuck", lambda: consumer.attempts["m1"] > 2)

    run.observe("reset", run.admin, "resetOffsetByTimestamp", run.topic, run.group, -1, True)
    message = run.message()
    send(run, message)
    run.promise("the consumer continues", poll(lambda: label_of(message) in consumer.attempts, timeout_s=DELIVERY_TIMEOUT_S), True)
    run.record("skipped messages that were delivered", sorted(set(consumer.attempts) - {"m1", label_of(message)}))


def lite_pull(run: Run) -> None:
    run.put_topic()
    for tag in ["rare", "rare", *["common"] * run.choose("other messages", [0, 5])]:
        result = send(run, run.message(TAGS=tag))

    consumer = run.create("client.consumer.DefaultLitePullConsumer", "consumer", run.group, host=1)
    consumer.set(consumeFromWhere="CONSUME_FROM_FIRST_OFFSET", autoCommitIntervalMillis=1000, persistConsumerOffsetInterval=1000)
    consumer.call("subscribe", run.topic, "rare")
    run.start(consumer)

    def receive(count: int) -> list[object]:
        messages: list[object] = []

        def has_all() -> bool:
            messages.extend(consumer.call("poll", 500))
            return len(messages) >= count

        poll(has_all, timeout_s=DELIVERY_TIMEOUT_S)
        return messages

    run.record("polled", receive(2))
    consumer.call("seek", run.queue(), 1)
    run.record("polled after a seek", receive(1))

    def committed() -> object:
        consumer.call("poll", 500)
        return outcome(run.admin, "examineConsumeStats", run.group, run.topic).get("offsetTable", {}).popitem()[1]["consumerOffset"]

    run.record("committed offset", poll(committed, lambda offset: offset == result["queueOffset"] + 1, timeout_s=12, ignore=(KeyError,)))


def join(connection: Connection, run: Run, client_id: str) -> None:
    consumer = {"groupName": run.group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING"}
    connection.require(Code.HEARTBEAT, {"clientID": client_id, "consumerDataSet": [{**consumer, "subscriptionDataSet": [subscription(run.topic)]}]})


def handover(run: Run) -> None:
    """Sends the requests of the Java client's shutdown, which a real client cannot repeat quickly enough."""
    run.put_topic()
    run.producer.call("send", [run.message(1) for _ in range(HANDOVERS)])
    run.await_end(HANDOVERS)

    stale_count = 0
    with contextlib.closing(run.connect()) as leaving, contextlib.closing(run.connect()) as staying:
        join(staying, run, "staying")
        for offset in range(1, HANDOVERS + 1):
            join(leaving, run, "leaving")
            leaving.start(Code.COMMIT_OFFSET, b"", ONE_WAY_FLAG, consumerGroup=run.group, topic=run.topic, queueId=0, commitOffset=offset)
            leaving.require(Code.UNREGISTER, clientID="leaving", consumerGroup=run.group)
            staying.require(Code.CONSUMER_LIST, consumerGroup=run.group)
            stale_count += staying.committed(run.group, run.topic).fields.get("offset") != str(offset)

    # RocketMQ has a narrow race, which a busy host widens.
    run.promise("the next consumer gets the last commit", stale_count <= (0 if run.system.name == DIWAN else HANDOVERS // 2), True)


def member_expiry(run: Run) -> None:
    """A process stops its consumer but keeps its producer. The Go client then sends no UNREGISTER_CLIENT."""
    run.put_topic()
    producer_heartbeat = {"clientID": "stopped", "producerDataSet": [{"groupName": f"{run.name}-producer"}], "consumerDataSet": []}
    with contextlib.closing(run.connect()) as running, contextlib.closing(run.connect()) as stopped:
        stopped.require(Code.HEARTBEAT, producer_heartbeat)
        join(stopped, run, "stopped")

        def members() -> list[str]:
            join(running, run, "running")
            # RocketMQ closes the connection of an expired member.
            with contextlib.suppress(OSError):
                stopped.call(Code.HEARTBEAT, producer_heartbeat)
            return sorted(json.loads(running.require(Code.CONSUMER_LIST, consumerGroup=run.group).body)["consumerIdList"])

        run.record("members before the expiry", poll(members, lambda found: len(found) < 2, timeout_s=MEMBER_EXPIRY_S - 20, interval_s=3))
        run.record("members after the expiry", poll(members, lambda found: len(found) < 2, timeout_s=45, interval_s=3))
