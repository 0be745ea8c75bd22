"""The scenarios of compare.py. Each yields named observations, which contain no times, IDs or addresses."""

import base64
import itertools
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from remoting import CLIENT_ID, ONE_WAY_FLAG, PRODUCER_GROUP, TRANSACTION_COMMIT, Code, Connection, Frame, now_ms, subscription, unique_id
from servers import ADMIN, APPLICATION, OWN_GROUP, OWN_TOPIC, SECRET, Deployment, read_json
from testkit import TIMEOUT_SCALE, eventually, poll

NOT_SUPPORTED = 3
NO_PERMISSION = 16
UNDECIDED_TOPIC = "TRANS_CHECK_MAX_TIME_TOPIC"
# The time after which a missing effect is recorded as missing.
EFFECT_TIMEOUT_S = 5 * TIMEOUT_SCALE
POP_FIELDS = ("startOffsetInfo", "msgOffsetInfo", "orderCountInfo")

Observations = Iterator[tuple[str, object]]


class Context(NamedTuple):
    deployment: Deployment
    admin: Connection
    # A topic with one queue and a group, which only this scenario uses.
    topic: str
    group: str

    def fill(self, *bodies: str, **properties: object) -> list[Frame]:
        """Sends messages, and waits until they are in the queue. RocketMQ appends them after its response."""
        end = self.admin.max_offset(self.topic) + len(bodies)
        responses = [self.admin.send(self.topic, body, **properties) for body in bodies]
        self.wait_for_offset(end)
        return responses

    def wait_for_offset(self, end: int) -> int:
        return poll(lambda: self.admin.max_offset(self.topic), lambda offset: offset >= end, timeout_s=EFFECT_TIMEOUT_S)

    def receipt(self, popped: Frame, index: int) -> dict[str, object]:
        """Returns the fields with which the Java client refers to a popped message."""
        messages = popped.messages()
        message = messages[index]
        times = " ".join(popped.fields[name] for name in ("popTime", "invisibleTime", "reviveQid"))
        handle = f"{messages[0].offset} {times} 0 {self.deployment.broker_name} 0 {message.offset}"
        handle = message.properties.get("POP_CK", handle)
        return {"consumerGroup": self.group, "topic": self.topic, "queueId": 0, "offset": message.offset, "extraInfo": handle}


def describe(response: Frame, *fields: str) -> str:
    """Returns the code of a failure, or else the bodies of the messages and the selected fields."""
    if response.code != 0:
        return f"code {response.code}"
    bodies = [message.body for message in response.messages()]
    return " ".join(["ok", *bodies, *(f"{name}=[{response.fields.get(name, '')}]" for name in fields)])


def until_success(request: Callable[[], Frame]) -> Frame:
    return poll(request, lambda response: response.code in (0, NOT_SUPPORTED), timeout_s=EFFECT_TIMEOUT_S)


def repeated_send(context: Context) -> Observations:
    """An application sends one message object six times, and waits for each response. The message keeps its ID."""
    deployment, admin, topic, _ = context
    addresses = itertools.islice(itertools.cycle(deployment.brokers().values()), 6)
    cases = {
        "one connection": [admin] * 6,
        "a connection for each": [deployment.connect() for _ in range(6)],
        "all nodes in turn": [Connection(address, ADMIN, SECRET) for address in addresses],
    }

    for name, connections in cases.items():
        message_id = unique_id()
        offsets = set()
        for connection in connections:
            offsets.add(connection.send(topic, "refresh", UNIQ_KEY=message_id).fields["queueOffset"])
            time.sleep(0.3)
        yield f"stored of 6, {name}", len(offsets)


def large_batches(context: Context) -> Observations:
    deployment, admin, topic, group = context
    senders = {"a": admin, "b": admin, "c": deployment.connect()}

    for count, size in ((2_500, 10), (30, 100_000)):
        start = admin.max_offset(topic)
        batches = {name: [f"{name}{number}".ljust(size) for number in range(count)] for name in senders}
        requests = [(sender, sender.start_batch(topic, batches[name])) for name, sender in senders.items()]
        responses = [sender.response(request_id) for sender, request_id in requests]
        context.wait_for_offset(start + 3 * count)

        bodies: list[str] = []
        while messages := admin.pull(group, topic, start + len(bodies)).messages():
            bodies += [message.body for message in messages]
        offsets = [int(response.fields["queueOffset"]) - start for response in responses]

        case = f"3 concurrent batches of {count} messages of {size} bytes"
        yield f"{case}, IDs in the responses", [len(response.fields["msgId"].split(",")) for response in responses]
        yield f"{case}, whole and in order at their offsets", [bodies[offset : offset + count] for offset in offsets] == list(batches.values())


def key_query(context: Context) -> Observations:
    _, admin, topic, _ = context
    context.fill(*map(str, range(70)), KEYS="order")
    # RocketMQ's index stores times in whole seconds.
    time.sleep(1.5)
    between_ms = now_ms()
    time.sleep(1.5)
    context.fill("70", "71", "72", KEYS="order")
    context.fill("last", KEYS="last")
    until_success(lambda: admin.query(topic, "last"))

    cases = {
        "period of the last 3 of 73": {"beginTimestamp": between_ms},
        "period of the first 70 of 73": {"endTimestamp": between_ms},
        "all 73, limit 5": {"maxNum": 5},
        "all 73, limit 100": {"maxNum": 100},
        "period without messages": {"endTimestamp": 1_000},
    }
    for name, fields in cases.items():
        response = admin.query(topic, "order", **fields)
        found = response.messages()
        yield name, f"{len(found)} messages, {found[0].body} to {found[-1].body}" if found else describe(response)


def offset_by_time(context: Context) -> Observations:
    _, admin, topic, group = context

    def search(time_ms: int, boundary: str) -> str:
        return describe(admin.call(Code.OFFSET_BY_TIME, topic=topic, queueId=0, timestamp=time_ms, boundaryType=boundary), "offset")

    yield "UPPER, empty queue", search(now_ms(), "UPPER")
    # The messages of a batch have the same store time.
    admin.response(admin.start_batch(topic, ["0", "1", "2"]))
    time.sleep(2)
    admin.response(admin.start_batch(topic, ["3", "4"]))
    context.wait_for_offset(5)

    first_ms, *_, last_ms = (message.stored_ms for message in admin.pull(group, topic).messages())
    times = {"before all": first_ms - 5_000, "time of 0 to 2": first_ms, "between": last_ms - 500, "time of 3 and 4": last_ms}
    for boundary in ("LOWER", "UPPER"):
        for name, time_ms in (times | {"after all": last_ms + 5_000}).items():
            yield f"{boundary}, {name}", search(time_ms, boundary)


def missing_offset(context: Context) -> Observations:
    _, admin, topic, group = context
    context.fill("a")
    yield "default", describe(admin.committed(group, topic), "offset")
    for value in ("true", "false"):
        yield f"setZeroIfNotFound={value}", describe(admin.committed(group, topic, setZeroIfNotFound=value), "offset")


def delete_group(context: Context) -> Observations:
    _, admin, topic, group = context
    context.fill("a", "b", "c")

    # RocketMQ 4 calls the field removeOffset.
    for fields in ({}, {"cleanOffset": "false"}, {"cleanOffset": "true"}, {"removeOffset": "true"}):
        admin.commit(group, topic, 2)
        admin.require(Code.DELETE_GROUP, groupName=group, **fields)
        admin.put_group(group)
        case = "".join(f"{name}={value}" for name, value in fields.items()) or "no field"
        yield f"offset after recreation, {case}", describe(admin.committed(group, topic), "offset")


def delete_route(context: Context) -> Observations:
    deployment, admin, topic, group = context
    names = deployment.connect_to_name_server()
    context.fill("a", "b")
    until_success(lambda: names.call(Code.ROUTE, topic=topic))

    yield "request 216", describe(names.call(Code.DELETE_ROUTE, topic=topic))
    yield "pull afterwards", describe(admin.pull(group, topic))
    admin.put_topic(topic)
    yield "pull after an update of the topic", describe(admin.pull(group, topic))


def delete_topic_with_timer(context: Context) -> Observations:
    deployment, admin, topic, group = context
    admin.send(topic, "level", DELAY=2)
    admin.send(topic, "timer", TIMER_DELAY_SEC=4)
    admin.require(Code.DELETE_TOPIC, topic=topic)
    deployment.connect_to_name_server().require(Code.DELETE_ROUTE, topic=topic)

    time.sleep(7)
    yield "topic exists after the due time", topic in read_json(admin.require(Code.ALL_TOPICS).body)["topicConfigTable"]
    yield "pull after the due time", describe(admin.pull(group, topic))


def dead_letter(context: Context) -> Observations:
    _, admin, topic, group = context
    message_id = unique_id()
    [sent] = context.fill("poison", KEYS="order", UNIQ_KEY=message_id)
    admin.require(Code.SEND_BACK, group=group, offset=sent.position(), delayLevel=-1, originTopic=topic, maxReconsumeTimes=16)

    yield "by key", describe(until_success(lambda: admin.query(f"%DLQ%{group}", "order")))
    yield "by unique ID", describe(admin.query(f"%DLQ%{group}", message_id, indexType="U"))
    yield "by key in the original topic", describe(admin.query(topic, "order"))


def pending_message(context: Context) -> Observations:
    _, admin, topic, _ = context
    for name, properties in {"level": {"DELAY": 18}, "timer": {"TIMER_DELAY_SEC": 3_600}}.items():
        sent = admin.send(topic, name, **properties)
        response = admin.call(Code.VIEW_BY_ID, topic=topic, offset=sent.position())
        yield f"{name} by offset ID", describe(response)
        for message in response.messages():
            yield f"{name}, topic and REAL_TOPIC", f"{message.topic} {message.properties.get('REAL_TOPIC')}"


def ordered_pop(context: Context) -> Observations:
    _, admin, topic, group = context
    context.fill(*"abcde")

    def pop(attempt: str, count: int = 2, invisible_ms: int = 60_000) -> Frame:
        return admin.pop(group, topic, count, invisible_ms, order="true", attemptId=attempt)

    first = pop("first")
    yield "first", describe(first)
    if first.code != 0:
        return
    yield "first, header", describe(first, "reviveQid", "restNum", *POP_FIELDS)
    yield "while two are in flight", describe(pop("second"))
    repeated = pop("first")
    yield "same attempt ID again", describe(repeated, *POP_FIELDS)

    latest = repeated if repeated.body else first
    yield "ack of the last", describe(admin.call(Code.ACK, **context.receipt(latest, -1)))
    yield "while one is in flight", describe(pop("third"))
    yield "ack of the first", describe(admin.call(Code.ACK, **context.receipt(latest, 0)))
    yield "committed offset", describe(admin.committed(group, topic), "offset")
    yield "after both acks", describe(pop("fourth", 1, 1_000), *POP_FIELDS)

    expired = until_success(lambda: pop("fifth", 1))
    yield "after the invisible time", describe(expired, *POP_FIELDS)
    yield "change of the invisible time", describe(admin.call(Code.CHANGE_INVISIBLE_TIME, invisibleTime=500, **context.receipt(expired, 0)))
    yield "after the changed time", describe(until_success(lambda: pop("sixth", 1)), *POP_FIELDS)


def batch_ack(context: Context) -> Observations:
    deployment, admin, topic, group = context
    context.fill(*"abc")
    popped = admin.pop(group, topic, 3, 5_000)
    yield "pop", describe(popped)
    if popped.code != 0:
        return
    yield "pop, header", describe(popped, "restNum", *POP_FIELDS)

    acks: dict[tuple[int, ...], int] = {}
    for index in (0, 2):
        handle = tuple(map(int, str(context.receipt(popped, index)["extraInfo"]).split()[:4]))
        acks[handle] = acks.get(handle, 0) | 1 << (index - handle[0])
    entries = [
        {"c": group, "t": topic, "r": "0", "q": 0, "so": start, "pt": pop_ms, "it": invisible_ms, "rq": revive_queue, "b": _bit_set(bits)}
        for (start, pop_ms, invisible_ms, revive_queue), bits in acks.items()
    ]
    yield "ack of a and c", describe(admin.call(Code.BATCH_ACK, {"brokerName": deployment.broker_name, "acks": entries}))
    yield "redelivered", describe(poll(lambda: admin.pop(group, topic, 3), lambda response: response.body, interval_s=1))


def _bit_set(bits: int) -> str:
    return base64.b64encode(bytes([bits])).decode()


def peek(context: Context) -> Observations:
    _, admin, topic, group = context

    def request(**fields: object) -> str:
        return describe(admin.call(Code.PEEK, **{"consumerGroup": group, "topic": topic, "queueId": -1, "maxMsgNums": 2} | fields), "restNum")

    yield "empty queue", request()
    context.fill(*"abcde")
    yield "2 of 5", request()
    yield "again, from queue 0", request(queueId=0)
    admin.commit(group, topic, 1)
    yield "after a commit of offset 1", request()
    yield "pop afterwards", describe(admin.pop(group, topic, 1))
    yield "while one is in flight", request()
    yield "unknown topic", request(topic="unknown")


def notification(context: Context) -> Observations:
    deployment, admin, topic, group = context
    consumer = deployment.connect()

    def start(wait_ms: int, topic: str = topic) -> int:
        return consumer.start(Code.NOTIFICATION, consumerGroup=group, topic=topic, queueId=-1, pollTime=wait_ms, bornTime=now_ms())

    def result(request_id: int) -> str:
        return describe(consumer.response(request_id), "hasMsg")

    yield "empty queue", result(start(0))
    yield "empty queue, after waiting", result(start(500))
    waiting = start(15_000)
    time.sleep(0.5)
    context.fill("a")
    yield "a message arrives while waiting", result(waiting)
    yield "a message is ready", result(start(0))
    admin.pop(group, topic, 1)
    yield "the message is in flight", result(start(0))
    yield "unknown topic", result(start(0, "unknown"))


def resume_half_message(context: Context) -> Observations:
    deployment, admin, topic, group = context

    def receive_checks(producer: Connection) -> list[Frame]:
        producer.require(Code.HEARTBEAT, {"clientID": CLIENT_ID, "producerDataSet": [{"groupName": PRODUCER_GROUP}]})
        return [request for request in producer.server_requests if request.code == Code.CHECK_TRANSACTION]

    unresponsive = deployment.connect()
    receive_checks(unresponsive)
    unresponsive.send(topic, "payment", TRAN_MSG="true", PGROUP=PRODUCER_GROUP)
    undecided, *_ = eventually("the checks are exhausted", lambda: admin.pull(group, UNDECIDED_TOPIC).messages(), interval_s=0.2)
    unresponsive.close()
    yield "REAL_TOPIC of the undecided message", undecided.properties.get("REAL_TOPIC")

    producer = deployment.connect()
    receive_checks(producer)
    yield "unknown ID", describe(admin.call(Code.RESUME_HALF_MESSAGE, topic=topic, msgId=undecided.offset_id[:16] + "0000007000000000"))
    yield "request", describe(admin.call(Code.RESUME_HALF_MESSAGE, topic=topic, msgId=undecided.offset_id))
    checks = poll(lambda: receive_checks(producer), timeout_s=EFFECT_TIMEOUT_S)
    yield "the producer is checked again", bool(checks)
    if not checks:
        return

    fields = {name: checks[-1].fields[name] for name in ("commitLogOffset", "tranStateTableOffset", "msgId")}
    producer.start(Code.END_TRANSACTION, b"", ONE_WAY_FLAG, producerGroup=PRODUCER_GROUP, commitOrRollback=TRANSACTION_COMMIT, **fields)
    yield "pull after the commit", describe(until_success(lambda: admin.pull(group, topic)))


def access(context: Context) -> Observations:
    """The application's key may use its own topic and group, but not those of the context."""
    deployment, admin, other_topic, other_group = context
    application = deployment.connect(APPLICATION)
    admin.put_topic(OWN_TOPIC)
    admin.put_group(OWN_GROUP)
    positions = {topic: admin.send(topic, "a", KEYS="order").position() for topic in (OWN_TOPIC, other_topic)}
    admin.join(other_group, other_topic)

    cases = {"own": (OWN_GROUP, OWN_TOPIC), "other group": (other_group, OWN_TOPIC), "other topic": (OWN_GROUP, other_topic)}
    results: dict[str, list[str]] = {}
    for case, (group, topic) in cases.items():
        for name, response in _client_requests(application, deployment.broker_name, group, topic, positions[topic]):
            results.setdefault(name, []).append(f"{case} {_verdict(response)}")

    yield from ((name, ", ".join(verdicts)) for name, verdicts in results.items())
    yield "the other group keeps its consumer", CLIENT_ID.encode() in admin.call(Code.CONSUMER_LIST, consumerGroup=other_group).body
    yield "offset in the other topic", describe(admin.committed(OWN_GROUP, other_topic), "offset")


def _verdict(response: Frame) -> str:
    # RocketMQ 4 reports a failed ACL check as a system error.
    if response.code == NO_PERMISSION or "AclException" in response.remark:
        return "denied"
    return "unsupported" if response.code == NOT_SUPPORTED else "allowed"


def _client_requests(client: Connection, broker_name: str, group: str, topic: str, position: int) -> Iterator[tuple[str, Frame]]:
    queue = {"topic": topic, "queueId": 0}
    member = {"consumerGroup": group, "clientId": CLIENT_ID}
    locks = {**member, "mqSet": [{**queue, "brokerName": broker_name}]}
    receipt = {**queue, "consumerGroup": group, "offset": 0, "extraInfo": f"0 {now_ms()} 60000 0 0 {broker_name} 0 0"}
    ack = {"c": group, "t": topic, "r": "0", "q": 0, "so": 0, "pt": now_ms(), "it": 60_000, "rq": 0, "b": _bit_set(1)}

    yield "heartbeat", client.join(group, topic)
    yield "consumer list", client.call(Code.CONSUMER_LIST, consumerGroup=group)
    yield "consumer connections", client.call(Code.CONSUMER_CONNECTIONS, consumerGroup=group)
    yield "check client config", client.call(Code.CHECK_CLIENT_CONFIG, {"group": group, "subscriptionData": subscription(topic)})
    yield "assignment", client.call(Code.QUERY_ASSIGNMENT, {**member, "topic": topic, "strategyName": "AVG", "messageModel": "CLUSTERING"})
    yield "lock", client.call(Code.LOCK, locks)
    yield "unlock", client.call(Code.UNLOCK, locks)
    yield "pull", client.pull(group, topic)
    yield "lite pull", client.pull(group, topic, code=Code.LITE_PULL)
    yield "peek", client.call(Code.PEEK, consumerGroup=group, maxMsgNums=1, **queue)
    yield "notification", client.call(Code.NOTIFICATION, consumerGroup=group, pollTime=0, bornTime=now_ms(), **queue)
    yield "pop", client.pop(group, topic, 1)
    yield "change invisible time", client.call(Code.CHANGE_INVISIBLE_TIME, invisibleTime=60_000, **receipt)
    yield "ack", client.call(Code.ACK, **receipt)
    yield "batch ack", client.call(Code.BATCH_ACK, {"brokerName": broker_name, "acks": [ack]})
    yield "send back", client.call(Code.SEND_BACK, group=group, originTopic=topic, offset=position, delayLevel=18, maxReconsumeTimes=16)
    yield "commit offset", client.commit(group, topic, 1)
    yield "query offset", client.committed(group, topic)
    yield "consume stats", client.call(Code.CONSUME_STATS, consumerGroup=group, topic=topic)
    yield "topic stats", client.call(Code.TOPIC_STATS, topic=topic)
    yield "max offset", client.call(Code.MAX_OFFSET, **queue)
    yield "min offset", client.call(Code.MIN_OFFSET, **queue)
    yield "offset by time", client.call(Code.OFFSET_BY_TIME, timestamp=0, **queue)
    yield "earliest time", client.call(Code.EARLIEST_TIME, **queue)
    yield "query by key", client.query(topic, "order")
    yield "view by offset ID", client.call(Code.VIEW_BY_ID, topic=topic, offset=position)
    yield "unregister", client.call(Code.UNREGISTER, clientID=CLIENT_ID, consumerGroup=group)


SCENARIOS: list[Callable[[Context], Observations]] = [
    repeated_send,
    large_batches,
    key_query,
    offset_by_time,
    missing_offset,
    delete_group,
    delete_route,
    delete_topic_with_timer,
    dead_letter,
    pending_message,
    ordered_pop,
    batch_ack,
    peek,
    notification,
    resume_half_message,
    access,
]
