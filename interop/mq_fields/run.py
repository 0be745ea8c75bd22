"""One scenario on one system: its clients, its seeded choices and its observations."""

import base64
import contextlib
import queue
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any, TypeVar

from remoting import Connection
from testkit import TIMEOUT_SCALE, eventually, poll

from .jvm import Callback, Jvm, Object, Thrown, struct
from .shapes import Shapes
from .systems import ACCESS_KEY, BROKER_NAME, System

T = TypeVar("T")
Message = dict[str, Any]

DELIVERY_TIMEOUT_S = 45 * TIMEOUT_SCALE
# The time for which a scenario watches for deliveries that must not happen. It exceeds the delay of a retry.
QUIET_TIME_S = 4
REQUEST_TIMEOUT_MS = 30_000
NOTHING = "<nothing arrived>"

_TAGS = [None, "paid", "shipped", "已付款"]
_KEYS = ["{}", "{} customer-7", "订单-{}"]
_USER_PROPERTIES = [{}, {"region": "eu"}, {"price": "20.5", "note": "a b=c;d"}, {"城市": "杭州", "traceparent": "00-4bf92f35-01"}]


class Run:
    """Each system gets the same choices, provided that no choice depends on a result."""

    def __init__(self, system: System, jvms: Sequence[Jvm], client: str, name: str, seed: int) -> None:
        self.system = system
        self.jvms = jvms
        self.client = client
        self.is_client_4 = client.startswith("4.")
        self.name = name
        self.topic = name
        self.group = f"{name}-group"
        self.shapes = Shapes(system)
        self.random = random.Random(f"{seed} {name}")
        self.choices: dict[str, object] = {}
        self.promises: dict[str, object] = {}
        self._observations: dict[str, tuple[object, Collection[str]]] = {}
        self._clients: list[Object] = []
        self._message_count = 0

    def choose(self, what: str, options: Sequence[T]) -> T:
        choice = self.choices[what] = self.random.choice(options)
        return choice

    def record(self, observation: str, value: object, varying: Collection[str] = ()) -> None:
        assert observation not in self._observations, observation
        self._observations[observation] = value, varying

    def promise(self, observation: str, value: object, promised: object) -> None:
        """Records a value that Diwan must have even if RocketMQ has another one."""
        self.record(observation, value)
        self.promises[observation] = promised

    def observe(self, observation: str, target: Object, method: str, *arguments: object) -> Any:
        """Records and returns the result or the exception of a call."""
        result = outcome(target, method, *arguments)
        self.record(observation, result)
        return result

    def observations(self) -> dict[str, object]:
        return {name: self.shapes.describe(value, varying) for name, (value, varying) in self._observations.items()}

    @contextlib.contextmanager
    def started(self) -> Iterator[None]:
        """Starts the scenario's admin client and its producer. All clients are shut down at the end of the block."""
        try:
            # They share a connection, so the producer's heartbeats keep that of the admin client from being idle.
            self.admin = self.start(self.create("tools.admin.DefaultMQAdminExt", "main", None, REQUEST_TIMEOUT_MS))
            self.producer = self.start_producer("main")
            yield
        finally:
            for client in reversed(self._clients):
                client.call("shutdown")

    def create(self, type_name: str, instance: str, group: str | None, *more: object, host: int = 0) -> Object:
        """Creates a client, whose constructor takes the group, the signing hook and `more`."""
        jvm = self.jvms[host]
        credentials = jvm.type("acl.common.SessionCredentials").get("new", ACCESS_KEY, self.system.secret)
        hook = jvm.type("acl.common.AclClientRPCHook").get("new", credentials)

        if type_name.endswith("PushConsumer"):
            more = (jvm.type("client.consumer.rebalance.AllocateMessageQueueAveragely").get("new"),)
        client = jvm.type(type_name).get("new", *([group] if group else []), hook, *more)
        client.set(namesrvAddr=self.system.name_server, mqClientApiTimeout=REQUEST_TIMEOUT_MS)
        client.set(instanceName=f"{self.system.name}-{self.name}-{instance}")
        return client

    def start(self, client: Object) -> Object:
        client.call("start")
        self._clients.append(client)
        return client

    def start_producer(self, instance: str, type_name: str = "DefaultMQProducer", host: int = 0, **settings: object) -> Object:
        producer = self.create(f"client.producer.{type_name}", instance, f"{self.name}-{instance}", host=host)
        producer.set(sendMsgTimeout=REQUEST_TIMEOUT_MS, **settings)
        return self.start(producer)

    def announce(self, producer: Object) -> None:
        """Waits until the broker knows a producer, which it must before it can send requests to it."""
        producer.call("fetchPublishMessageQueues", self.topic)
        factory = producer.get("getDefaultMQProducerImpl").get("getmQClientFactory" if self.is_client_4 else "getMqClientFactory")
        factory.call("updateTopicRouteInfoFromNameServer", self.topic)

        def is_known() -> object:
            factory.call("sendHeartbeatToAllBrokerWithLock")
            return self.admin.call("examineProducerConnectionInfo", producer.call("getProducerGroup"), self.topic)

        eventually("the broker knows the producer", is_known, interval_s=0.5, ignore=(Thrown,))

    def master(self) -> str:
        return str(self.admin.call("examineBrokerClusterInfo")["brokerAddrTable"][BROKER_NAME]["brokerAddrs"]["0"])

    def connect(self) -> Connection:
        """Returns a connection for raw requests from an application's host to the master."""
        address = self.master()
        with self.jvms[1].host.entered():
            return Connection(address, ACCESS_KEY, self.system.secret)

    def put_topic(self, queues: int = 1, message_type: str | None = None, **settings: object) -> None:
        fields = {"topicName": self.topic, "readQueueNums": queues, "writeQueueNums": queues, "perm": 6, **settings}
        if message_type and not self.is_client_4:
            fields["attributes"] = {"+message.type": message_type}
        self.admin.call("createAndUpdateTopicConfig", self.master(), struct("TopicConfig", **fields))
        self.await_route(self.topic, lambda route: all(route[name] == fields[name] for name in ("readQueueNums", "writeQueueNums", "perm")))

    def await_route(self, topic: str, accept: Callable[[dict[str, Any]], object] = bool) -> None:
        def has_route() -> bool:
            return bool(accept(self.admin.call("examineTopicRouteInfo", topic)["queueDatas"][0]))

        eventually(f"the route of {topic}", has_route, timeout_s=DELIVERY_TIMEOUT_S, interval_s=0.3, ignore=(Thrown,))

    def put_group(self, **settings: object) -> None:
        self.admin.call("createAndUpdateSubscriptionGroupConfig", self.master(), struct("SubscriptionGroupConfig", groupName=self.group, **settings))

    def queue(self, queue_id: int = 0, topic: str | None = None) -> dict[str, object]:
        return struct("MessageQueue", topic=topic or self.topic, brokerName=BROKER_NAME, queueId=queue_id)

    def message(self, size: int | None = None, **properties: object) -> Message:
        """Draws a message. The labels of a scenario's messages are m1, m2 and so on."""
        self._message_count += 1
        label = f"m{self._message_count}"
        drawn = {"TAGS": self.random.choice(_TAGS), "KEYS": self.random.choice(_KEYS).format(label), **self.random.choice(_USER_PROPERTIES)}
        merged = {"WAIT": "true", "label": label, **drawn, **properties}

        body = self.random.randbytes(size or self.random.choice([1, 20, 900])).hex()[::2].encode()
        present = {name: str(value) for name, value in merged.items() if value is not None}
        return struct("Message", topic=self.topic, flag=self.random.choice([0, 0, 7]), properties=present, body=base64.b64encode(body).decode())

    def await_end(self, total: int) -> None:
        """Waits until the topic's queues have `total` messages. RocketMQ indexes a message after its response."""

        def stored() -> int:
            return sum(offsets["maxOffset"] for offsets in self.admin.call("examineTopicStats", self.topic)["offsetTable"].values())

        eventually(f"the topic has {total} messages", stored, lambda actual: actual == total, interval_s=0.3)

    def await_offsets(self, total: int) -> None:
        """Waits until the group's committed offsets in the topic add up to `total`, or until the deadline."""

        def committed() -> int:
            table = outcome(self.admin, "examineConsumeStats", self.group, self.topic).get("offsetTable", {})
            return sum(offsets["consumerOffset"] for offsets in table.values())

        poll(committed, lambda actual: actual == total, timeout_s=DELIVERY_TIMEOUT_S / 2, interval_s=0.5)


def outcome(target: Object, method: str, *arguments: object) -> Any:
    """Returns the fields of a call's result or of its exception."""
    try:
        return target.call(method, *arguments)
    except Thrown as error:
        return error.fields


def label_of(message: Message) -> str:
    return str(message["properties"].get("label"))


def succeed(_label: str, _attempt: int, _callback: Callback) -> bool:
    return True


class Consumer:
    """A push consumer. `handle` gets a message's label and the number of its delivery, and returns whether it succeeds."""

    def __init__(
        self,
        run: Run,
        name: str = "consumer",
        *,
        handle: Callable[[str, int, Callback], bool] = succeed,
        is_ordered: bool = False,
        topic: str | None = None,
        group: str | None = None,
        expression: str | Object = "*",
        host: int = 1,
        **settings: object,
    ) -> None:
        self._run = run
        self._name = name
        self._handle = handle
        self._results = ("SUSPEND_CURRENT_QUEUE_A_MOMENT", "SUCCESS") if is_ordered else ("RECONSUME_LATER", "CONSUME_SUCCESS")
        self._deliveries: queue.Queue[tuple[str, int, dict[str, Any]]] = queue.Queue()
        self._lock = threading.Lock()
        self.attempts: Counter[str] = Counter()

        self.client = run.create("client.consumer.DefaultMQPushConsumer", name, group or run.group, host=host)
        defaults = {"consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET", "consumeThreadMin": 1, "consumeThreadMax": 1}
        # RocketMQ creates the retry topic after the consumer's first route query.
        self.client.set(**defaults | settings, pollNameServerInterval=2000, persistConsumerOffsetInterval=1000)
        self.client.call("subscribe", topic or run.topic, expression)

        interface = "MessageListenerOrderly" if is_ordered else "MessageListenerConcurrently"
        self.client.call("registerMessageListener", run.jvms[host].listener(interface, self._consume))
        run.start(self.client)

    def _consume(self, callback: Callback) -> str:
        (message,), context = callback.arguments
        label = label_of(message)
        with self._lock:
            self.attempts[label] += 1
            attempt = self.attempts[label]

        self._run.shapes.mark(label, f"delivery {attempt} to the {self._name}")
        has_succeeded = self._handle(label, attempt, callback)
        self._deliveries.put((label, attempt, {**message, "context": context}))
        return self._results[has_succeeded]

    def take(self, count: int, timeout_s: float = DELIVERY_TIMEOUT_S) -> list[tuple[str, int, dict[str, Any]]]:
        """Returns the label, the attempt and the fields of the next deliveries. There are fewer at the deadline."""
        deadline = time.monotonic() + timeout_s
        deliveries: list[tuple[str, int, dict[str, Any]]] = []
        with contextlib.suppress(queue.Empty):
            while len(deliveries) < count:
                deliveries.append(self._deliveries.get(timeout=max(0, deadline - time.monotonic())))
        return deliveries

    def record(self, count: int = 1) -> list[str]:
        """Records the next deliveries, and returns their labels in the order of their arrival."""
        deliveries = self.take(count)
        for label, attempt, fields in deliveries:
            self._run.record(f"{self._name}, delivery {attempt} of {label}", fields)
        if len(deliveries) < count:
            raise AssertionError(f"the {self._name} got {len(deliveries)} of {count} deliveries, and in total {dict(self.attempts)}")
        return [label for label, _, _ in deliveries]

    def record_rest(self) -> None:
        self._run.record(f"{self._name}, further deliveries", sorted(label for label, _, _ in self.take(100, QUIET_TIME_S)))

    def stop(self) -> None:
        self.client.call("shutdown")
