"""The send calls of the producer."""

import queue
from collections.abc import Collection
from typing import Any

from .jvm import Callback, Object
from .run import DELIVERY_TIMEOUT_S, NOTHING, Message, Run, label_of, outcome

MODES = ["sync", "async", "one-way"]
# Without a queue or a selector, the client starts at a random queue. That choice needs a topic with one queue.
ROUTINGS = ["queue", "selector", "any queue"]


def send(
    run: Run,
    content: Message | list[Message],
    mode: str = "sync",
    routing: str = "queue",
    queue_id: int = 0,
    *,
    producer: Object | None = None,
    varying: Collection[str] = (),
) -> Any:
    """Sends a message or a batch, records the result, and registers the IDs in it."""
    producer = producer or run.producer
    labels = [label_of(message) for message in (content if isinstance(content, list) else [content])]
    results: queue.Queue[object] = queue.Queue()

    def select(callback: Callback) -> object:
        queues = callback.arguments[0]
        run.record(f"queues offered for {labels[0]}", queues)
        return queues[queue_id % len(queues)]

    arguments: list[object] = [content]
    if routing == "queue":
        arguments.append(run.queue(queue_id))
    elif routing == "selector":
        arguments += [producer.jvm.listener("MessageQueueSelector", select), None]
    if mode == "async":
        arguments.append(producer.jvm.listener("SendCallback", lambda callback: results.put(callback.arguments[0])))

    for label in labels:
        run.shapes.mark(label, "the send")
    result = outcome(producer, "sendOneway" if mode == "one-way" else "send", *arguments)
    if mode == "async" and result is None:
        result = next_item(results)

    record_result(run, labels, result, varying)
    return result


def record_result(run: Run, labels: list[str], result: Any, varying: Collection[str] = ()) -> None:
    run.record(f"send of {labels[0]}", result, varying)
    if not isinstance(result, dict):
        return

    for label, message_id in zip(labels, (result.get("msgId") or "").split(","), strict=False):
        run.shapes.name(message_id, f"ID of {label}")
    for label, offset_id in zip(labels, (result.get("offsetMsgId") or "").split(","), strict=False):
        run.shapes.name_offset_id(offset_id, label)


def next_item(items: "queue.Queue[Any]") -> Any:
    try:
        return items.get(timeout=DELIVERY_TIMEOUT_S)
    except queue.Empty:
        return NOTHING
