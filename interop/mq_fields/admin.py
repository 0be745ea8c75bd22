"""Scenarios for the settings of topics and groups, and for the admin queries."""

from remoting import now_ms
from testkit import poll

from .offsets import pause_for_time, send_several
from .run import REQUEST_TIMEOUT_MS, Consumer, Run, outcome
from .sends import MODES, send
from .systems import CLUSTER


def record_topic(run: Run, when: str) -> None:
    run.observe(f"route {when}", run.admin, "examineTopicRouteInfo", run.topic)
    run.observe(f"topic {when}", run.admin, "examineTopicConfig", run.master(), run.topic)


def created_topic(run: Run) -> None:
    """The first producer assumes a number of queues, and the second one gets the topic's route."""
    first = run.start_producer("first", defaultTopicQueueNums=run.choose("default queues", [2, 4, 4, 6]))
    key = run.choose("key", [6, 7])
    send(run, run.message(), run.choose("mode", MODES[:2]), "selector", key, producer=first)
    run.await_route(run.topic)
    record_topic(run, "after the first send")

    send(run, run.message(), "sync", "selector", key, producer=run.start_producer("second", host=1))
    Consumer(run).record(2)


def topic_settings(run: Run) -> None:
    read_queues, write_queues = run.choose("queues", [(4, 4), (4, 2), (2, 4), (1, 1)])
    message_type = run.choose("type", [None, "NORMAL", "FIFO", "DELAY", "TRANSACTION"])
    run.put_topic(readQueueNums=read_queues, writeQueueNums=write_queues, message_type=message_type, order=run.choose("order", [False, True]))
    record_topic(run, "after its creation")
    send(run, run.message(), routing="selector", queue_id=3)
    send(run, run.message(), queue_id=9)

    run.put_topic(6, perm=run.choose("permission", [2, 4]))
    record_topic(run, "after a change")
    # Diwan has stored the message for queue 9, and RocketMQ has not. Only a new queue has the same offset in both.
    send(run, run.message(), queue_id=5)

    run.observe("deletion", run.admin, "deleteTopicInBroker", [run.master()], run.topic)
    cluster = [None] if run.is_client_4 else []
    run.observe("deletion of the route", run.admin, "deleteTopicInNameServer", [run.system.name_server], run.topic, *cluster)
    run.observe("route after the deletion", run.admin, "examineTopicRouteInfo", run.topic)


def group_settings(run: Run) -> None:
    run.put_topic()
    run.put_group(
        consumeEnable=run.choose("enabled", [False, True]),
        consumeBroadcastEnable=run.choose("broadcast", [False, True]),
        consumeFromMinEnable=run.choose("from the minimum", [False, True]),
        retryMaxTimes=run.choose("retries", [0, 3, 16]),
        retryQueueNums=run.choose("retry queues", [1, 2]),
        notifyConsumerIdsChangedEnable=run.choose("notifications", [False, True]),
    )
    run.observe("group", run.admin, "examineSubscriptionGroupConfig", run.master(), run.group)

    send(run, run.message())
    run.await_end(1)
    consumer = run.start(run.create("client.consumer.DefaultMQPullConsumer", "consumer", run.group, host=1))
    for offset in (0, 1, 5):
        run.observe(f"pull at {offset}", consumer, "pull", run.queue(), "*", offset, 32, REQUEST_TIMEOUT_MS)


def message_queries(run: Run) -> None:
    run.put_topic(2)
    first = send(run, run.message(KEYS="shared first"))
    time_ms = pause_for_time()
    send(run, run.message(run.choose("size", [20, 6000]), KEYS="shared second"))
    send(run, [run.message(KEYS="batch"), run.message(KEYS="batch")])
    run.await_end(4)

    for key in ("batch", "shared", "first", "unknown"):
        found = outcome(run.admin, "queryMessage", run.topic, key, 32, 0, now_ms() + 60_000)
        run.record(f"query by the key {key}", found)
    run.observe("view by ID", run.admin, "viewMessage", run.topic, first["msgId"])
    run.observe("view by offset ID", run.admin, "viewMessage", run.topic, first["offsetMsgId"])

    run.observe("queues", run.admin, "examineTopicStats", run.topic)
    run.observe("queue entries", run.admin, "queryConsumeQueue", run.master(), run.topic, 0, 1, 2, run.group)
    for queue_id, state in enumerate(["used", "empty"]):
        for method in ("minOffset", "maxOffset", "earliestMsgStoreTime"):
            run.observe(f"{method} of the {state} queue", run.admin, method, run.queue(queue_id))
        for moment, shift_ms in (("start", -600_000), ("middle", 0), ("end", 600_000)):
            run.observe(f"offset at the {moment} of the {state} queue", run.admin, "searchOffset", run.queue(queue_id), time_ms + shift_ms)


def group_queries(run: Run) -> None:
    queues = run.choose("queues", [1, 3])
    run.put_topic(queues)
    consumer = Consumer(run, is_ordered=run.choose("ordered", [False, True]))
    first = send(run, run.message())
    send_several(run, 2, queues)
    consumer.record(3)
    run.await_offsets(3)
    run.announce(run.producer)

    admin = run.admin
    # The consumer commits an offset in its retry topic only after it has found the route.
    poll(lambda: len(admin.call("examineConsumeStats", run.group)["offsetTable"]) > queues, timeout_s=15, interval_s=0.5)
    run.observe("group", admin, "examineSubscriptionGroupConfig", run.master(), run.group)
    run.observe("progress", admin, "examineConsumeStats", run.group)
    run.observe("consumers", admin, "examineConsumerConnectionInfo", run.group)
    run.observe("producers", admin, "examineProducerConnectionInfo", run.producer.call("getProducerGroup"), run.topic)
    run.observe("groups of the topic", admin, "queryTopicConsumeByWho", run.topic)
    run.observe("time span", admin, "queryConsumeTimeSpan", run.topic, run.group)
    run.observe("offsets of the clients", admin, "getConsumeStatus", run.topic, run.group, "")
    run.observe("clusters of the topic", admin, "getTopicClusterList", run.topic)
    run.observe("cluster", admin, "examineBrokerClusterInfo")
    run.observe("track", admin, "messageTrackDetail", admin.get("viewMessage", run.topic, first["offsetMsgId"]))
    run.record("the cluster lists the topic", run.topic in admin.call("fetchTopicsByCLuster", CLUSTER)["topicList"])
    if not run.is_client_4:
        run.observe("topics of the group", admin, "queryTopicsByConsumer", run.group)
        run.observe("subscription", admin, "querySubscription", run.group, run.topic)

    client_id = consumer.client.call("buildMQClientId")
    run.observe("direct consumption", admin, "consumeMessageDirectly", run.group, client_id, run.topic, first["offsetMsgId"])
    consumer.record()

    run.observe("clone", admin, "cloneGroupOffset", run.group, f"{run.group}-clone", run.topic, False)
    run.observe("progress of the clone", admin, "examineConsumeStats", f"{run.group}-clone", run.topic)


def broadcast_queries(run: Run) -> None:
    run.put_topic()
    consumer = Consumer(run, messageModel="BROADCASTING")
    send(run, run.message())
    consumer.record()

    run.observe("consumers", run.admin, "examineConsumerConnectionInfo", run.group)
    run.observe("groups of the topic", run.admin, "queryTopicConsumeByWho", run.topic)
    run.observe("progress", run.admin, "examineConsumeStats", run.group)
