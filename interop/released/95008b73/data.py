"""The queries and changes with which data-check verifies the archive of 95008b73."""
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

from proxies import check_database_rules, check_managed_gateway, check_saved_gateway
from released import FAR_MS
from rocketmq_client import rocketmq, send
from servers import BASE_HOST, DRAINED_HOST, Json, NodeWithConsole
from testkit import poll

# data-make sends one batch and publishes dev/PAY/stage in each of its stages.
STAGES = 4
BATCH_SIZE = 3
ORDER_SERVICE = "serviceName=order&groupName=DEFAULT_GROUP"
LIMITS = "/config/v1/items/prod/PAY/limits.yaml"
GATEWAY_FILE = "/config/v1/items/public/DIWAN_MESH/edge.yaml"
QUERIES = [
    "/config/v1/users", "/config/v1/grants", "/config/v1/namespaces", "/config/v1/proposals",
    *(f"/config/v1/proposals/{{{name}}}" for name in ("approved", "rejected", "outdated", "open", "deletion")),
    LIMITS, GATEWAY_FILE, f"{GATEWAY_FILE}/releases",
    "/lanes", "/zone-affinity",
    "/metrics/v1/config", "/metrics/v1/receivers",
    "/mq/v1/topics/audit",
]
# The requests of dana, who has only grants, with their statuses.
GRANTED_REQUESTS = [
    ("GET", "/config/v1/items/dev/PAY/stage", None, 200),
    ("PUT", "/config/v1/items/dev/PAY/stage", {"content": "changed"}, 403),
    ("PUT", "/config/v1/items/dev/SHOP/new", {"content": "new"}, 200),
    ("GET", GATEWAY_FILE, None, 403),
    ("PUT", "/job/v1/jobs/mine", {"app": "shop", "handler": "close"}, 200),
    ("PUT", "/job/v1/jobs/other", {"app": "bank", "handler": "close"}, 403),
    ("PUT", "/quota/v1/rules/shop", {"local": {"flow": [{"resource": "pay", "count": 1}]}}, 200),
    ("PUT", "/quota/v1/rules/bank", {"local": {"flow": [{"resource": "pay", "count": 1}]}}, 403),
    ("GET", "/mq/v1/topics/orders", None, 200),
    ("GET", "/mq/v1/topics/audit", None, 403),
    ("GET", "/mq/v1/groups/billing", None, 200),
    ("GET", "/config/v1/users", None, 403),
]
# Both alerts are in one group, so one notification has all that are not silenced.
ALERT_RULES = """groups:
  - name: shop
    interval: 1s
    rules:
      - alert: ShopClosed
        expr: label_replace(vector(1), "shop", "east", "", "") or label_replace(vector(1), "shop", "west", "", "")
"""
QUERY_CONSUMER_OFFSET = 14
PULL_MESSAGE = 11
NO_PERMISSION = 16


def open_node(binary: str, data: str) -> NodeWithConsole:
    # One directory continues its scheduled backups, so that routes-check finds their metrics.
    settings = f'backup.destination = "{data}-backups"' if Path(data).name == "data" else ""
    return NodeWithConsole(binary, data, settings)


def order_text(number: int) -> str:
    return f"order {number}: für Müller, 三"


def without_key(value: Json, omitted: str) -> Json:
    if isinstance(value, dict):
        return {key: without_key(item, omitted) for key, item in value.items() if key != omitted}
    if isinstance(value, (list, tuple)):
        return [without_key(item, omitted) for item in value]
    return value


def read_state(node: NodeWithConsole, made: Json) -> Json:
    # The version of an object is opaque, so a later release may compute another one.
    state = {query: without_key(node.ask("admin", "GET", query.format(**made)), "version") for query in QUERIES}

    # The other fields of a drain depend on the clock.
    drain = node.ask("admin", "GET", f"/instances/{DRAINED_HOST}")[1].get("drain")
    state["start of the drain"] = drain and drain["started_ms"]

    # A node may forget a silence that has expired.
    state["silences"] = [silence for silence in node.get("/metrics/v1/silences")["silences"] if silence["ends_ms"] > FAR_MS]

    state["stage"] = node.ask("nacos", "GET", "/nacos/v1/cs/configs?tenant=dev&group=PAY&dataId=stage")[1]
    state["orders"] = node.get("/mq/v1/topics/orders/messages?from_ms=0")["messages"]
    return state


def expected_after_restore(recorded: Json) -> Json:
    """Omits the revisions of configurations, because a restore raises them."""
    return without_key(recorded, "revision")


def other_restores(root: str, made: Json, recorded: Json) -> Iterator[tuple[str, list[str], Json]]:
    """Yields the name of a directory, the arguments of `diwan restore` that create it, and its expected state."""
    def after_stage(stage: int) -> Json:
        return expected_after_restore(recorded) | {"stage": stage, "orders": recorded["orders"][:stage * BATCH_SIZE]}

    encrypted = [f"{root}/encrypted", "--key-file", f"{root}/config/backup.key"]
    yield "until-moment", [*encrypted, "--until", made["moment"]], after_stage(2)
    yield "until-latest", [*encrypted, "--until", "latest"], after_stage(3)
    yield "scheduled", [f"{root}/{made['scheduled']}"], after_stage(STAGES)


def check_grants(node: NodeWithConsole) -> Iterator[str]:
    for method, path, body, expected in GRANTED_REQUESTS:
        if (status := node.request_as("dana", method, path, body)[0]) != expected:
            yield f"{method} {path} of a user with grants: {status}, was {expected}"


def check_proposals(node: NodeWithConsole, made: Json) -> Iterator[str]:
    status, response = node.request_as("dana", "PUT", LIMITS, {"content": "cents: 1\n"})
    if (status, response.get("reason")) != (409, "approval_required"):
        yield f"a direct change in the protected namespace: {status} {response}"

    decisions = [("dana", "open", 409), ("erik", "outdated", 409), ("erik", "rejected", 409), ("erik", "open", 200), ("erik", "deletion", 200)]
    for user, name, expected in decisions:
        status, response = node.request_as(user, "POST", f"/config/v1/proposals/{made[name]}/approve", {})
        if status != expected:
            yield f"{user} approves the proposal {name!r}: {status}, was {expected}: {response}"

    for data_id, expected_response in (("limits.yaml", (200, "cents: 300\n")), ("obsolete.yaml", (404,))):
        response = node.ask("nacos", "GET", f"/nacos/v1/cs/configs?tenant=prod&group=PAY&dataId={data_id}")
        if response[:len(expected_response)] != expected_response:
            yield f"{data_id} after its approval: {response}, was {expected_response}"


def check_batches(node: NodeWithConsole, made: Json) -> Iterator[str]:
    """The key has the rights of dana's grants. Her consumer group has stopped inside the first batch."""
    key = made["user_key"]
    queue = {"topic": "orders", "queueId": 0}
    count = BATCH_SIZE * int(node.get("/config/v1/items/dev/PAY/stage")["live"]["content"])

    if (offset := rocketmq(node, key, QUERY_CONSUMER_OFFSET, consumerGroup="billing", **queue)[1].get("offset")) != "1":
        yield f"the consumer group continues at the offset {offset}, not 1"

    def pull(offset: int) -> tuple[int, Json, bytes]:
        return rocketmq(node, key, PULL_MESSAGE, consumerGroup="billing", **queue, queueOffset=offset, maxMsgNums=1, subscription="*")

    # After a restore, the first pull only sends the group back to its stored offset.
    pull(1)
    for number in range(1, count):
        code, _, body = pull(number)
        if code or order_text(number).encode() not in body:
            yield f"a consumer does not receive order {number}: code {code}"

    if (offset := send(node, key, "orders", 0, "a new order")[1].get("queueOffset")) != str(count):
        yield f"the next message has the offset {offset}, not {count}"
    if (code := send(node, key, "audit", 0, "forbidden")[0]) != NO_PERMISSION:
        yield f"a user's key sends to a topic without a grant: code {code}"


def check_drain(node: NodeWithConsole) -> Iterator[str]:
    def listed_hosts() -> list[str]:
        return sorted(host["ip"] for host in node.ask("nacos", "GET", f"/nacos/v1/ns/instance/list?{ORDER_SERVICE}")[1]["hosts"])

    if (hosts := listed_hosts()) != [BASE_HOST]:
        yield f"a subscriber in the base receives the instances {hosts}"

    status, response = node.ask("admin", "DELETE", f"/instances/{DRAINED_HOST}/drain")
    if status != 200:
        yield f"the drain cannot be undone: {status} {response}"
    elif (hosts := poll(listed_hosts, lambda hosts: DRAINED_HOST in hosts)) != [BASE_HOST, DRAINED_HOST]:
        yield f"after the drain is undone, a subscriber receives the instances {hosts}"


def check_scrapes(node: NodeWithConsole) -> Iterator[str]:
    """The stored prometheus.yml has the path, the login and the relabelling rules."""
    def scraped() -> list[tuple[str, str | None, str]]:
        query = quote('{job="shop",__name__=~"shop_.*"}')
        results = node.ask("prometheus", "GET", f"/api/v1/query?query={query}")[1]["data"]["result"]
        return [(series["metric"]["__name__"], series["metric"].get("team"), series["value"][1]) for series in results]

    if (series := poll(scraped)) != [("shop_orders", "三", "17")]:
        yield f"the target of prometheus.yml has the series {series}"


def check_silences(node: NodeWithConsole) -> Iterator[str]:
    notifications = node.instances[BASE_HOST].notifications

    def notified_shops() -> list[str]:
        return sorted({alert["labels"]["shop"] for notification in notifications for alert in notification["alerts"]})

    if (shops := poll(notified_shops)) != ["west"]:
        yield f"while the shop east is silenced, the receiver is notified of {shops}"


def check_changes(node: NodeWithConsole, made: Json) -> Iterator[str]:
    # The alerts fire during the other checks.
    node.instances[BASE_HOST].notifications.clear()
    node.call("PUT", "/metrics/v1/rules/shop", {"text": ALERT_RULES})

    yield from check_grants(node)
    yield from check_proposals(node, made)
    yield from check_batches(node, made)
    yield from check_managed_gateway(node)
    yield from check_drain(node)
    yield from check_database_rules(node.binary, node.directory, "--cluster", node.address_of("node"))
    yield from check_scrapes(node)
    yield from check_silences(node)


def check_other_directories(binary: str, root: str) -> Iterator[str]:
    """Verifies the directories that the proxies have written."""
    yield from (f"mesh-state: {line}" for line in check_saved_gateway(binary, Path(root)))
    for name in ("db-stopped", "db-killed"):
        yield from (f"{name}: {line}" for line in check_database_rules(binary, Path(root), "--data", name))
