"""The data and the clients of the soak benchmark. Connections are short, and most names are used only once."""

import base64
import http.client
import http.server
import json
import queue
import random
import socket
import struct
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from importlib import import_module
from typing import Any, NamedTuple
from urllib.parse import urlencode

from runner import INTEROP
from runner.benchmark import Run
from runner.processes import options, output_of, parse_records
from testkit import LOOPBACK, TIMEOUT_S, Node, eventually, http_request

from .remoting import RemotingClient

NACOS_PORT = 8848
JOB_PORT = 8080
SAGA_PORT = 8792
SENTINEL_COMMAND_PORT = 8719
TOKEN_PORT = 18730
OTLP_PORT = 4318
ZIPKIN_PORT = 9411
JAEGER_PORT = 16686
PROMETHEUS_PORT = 9090
BROKER_PORT = 10911

SEND_MESSAGE = 10
PULL_MESSAGE = 11
UPDATE_CONSUMER_OFFSET = 15
HEARTBEAT = 34

CONFIGURATION = "key = value 1234\n" * 60
IMPORT_BATCH = 1_000
MESSAGE_BYTES = 256
BACKLOG_QUEUES = 8
INSTANCES_PER_SERVICE = 50
FILLER_BYTES = 4_096
FILLER_BATCH = 64
FLOW_ID = 1
# Longer than `registry.grace_ms`.
DISCONNECT_PAUSE_S = 5
CONSOLE_ROUTES = """/ /overview /status /metrics /cluster /instances /audit /search?q=soak /config/v1/items /job/v1/jobs /job/v1/runs /mq/v1/topics
/mq/v1/groups /registry/v1/catalog /tx/v1/transactions?ended=true /saga/v1/sagas /quota/v1/status /observe/v1/services /observe/v1/traces
/metrics/v1/alerts""".split()


class Size(NamedTuple):
    """The data that a node holds throughout the run."""

    configurations: int
    jobs: int
    topics: int
    messages: int
    instances: int
    subscribers: int
    series: int
    spans: int
    # The limit of the trace store, and that of the metrics store.
    telemetry_bytes: int


def post_json(port: int, path: str, body: object) -> Any:
    status, response = http_request(f"{LOOPBACK}:{port}", "POST", path, json.dumps(body), {"content-type": "application/json"})
    if status not in (200, 202):
        raise OSError(f"POST {path}: status {status}: {response}")
    return response


def send_query(port: int, method: str, path: str, /, **parameters: object) -> Any:
    status, response = http_request(f"{LOOPBACK}:{port}", method, f"{path}?{urlencode(parameters)}")
    if status != 200:
        raise OSError(f"{method} {path}: status {status}: {response}")
    return response


def require(condition: object, failure: str) -> None:
    if not condition:
        raise RuntimeError(failure)


def send_trace(service: str, tag_values: list[str]) -> str:
    """Sends one span for each value, and returns the ID of their trace."""
    trace_id = random.randbytes(16).hex()
    common = {"traceId": trace_id, "name": f"call {service}", "timestamp": time.time_ns() // 1000, "localEndpoint": {"serviceName": service}}
    spans = [{**common, "id": random.randbytes(8).hex(), "duration": 500, "tags": {"order": value}} for value in tag_values]

    post_json(ZIPKIN_PORT, "/api/v2/spans", spans)
    return trace_id


def are_tokens_granted(namespace: str) -> bool:
    """Connects to the token server, and requests 20 tokens."""
    ping = struct.pack(">iBi", 0, 0, len(namespace)) + namespace.encode()
    requests = [ping, *(struct.pack(">iBqi?", request_id, 1, FLOW_ID, 1, False) for request_id in range(1, 21))]

    with socket.create_connection((LOOPBACK, TOKEN_PORT), TIMEOUT_S) as connection, connection.makefile("rb") as stream:
        connection.sendall(b"".join(len(request).to_bytes(2) + request for request in requests))
        responses = [stream.read(int.from_bytes(stream.read(2))) for _ in requests]

    # The status follows the ID and the type.
    return all(response[5] == 0 for response in responses)


class Application(http.server.ThreadingHTTPServer):
    """The job executor, the saga participant and the Sentinel application. Every call succeeds."""

    request_queue_size = 1024

    def __init__(self) -> None:
        super().__init__((LOOPBACK, 0), ApplicationHandler)
        self.url = f"http://{LOOPBACK}:{self.server_port}"
        self.unreported_runs: queue.SimpleQueue[dict[str, int]] = queue.SimpleQueue()


class ApplicationHandler(http.server.BaseHTTPRequestHandler):
    server: Application

    def do_GET(self) -> None:
        self.respond(b"[]")

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.path == "/run":
            run = json.loads(body)
            self.server.unreported_runs.put({"logId": run["logId"], "logDateTim": run["logDateTime"], "handleCode": 200})

        self.respond(b'{"code": 200}')

    def respond(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        # The node closes a connection whose response is late.
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, format: str, *arguments: object) -> None:
        pass


class Clients:
    """The clients of one node. Each step receives a number that it has not received before."""

    def __init__(self, run: Run, node: Node, size: Size, application: Application) -> None:
        self.run = run
        self.node = node
        self.size = size
        self.application = application

        # The operations test has the Python client of Seata's protocol.
        sys.path.append(str(INTEROP))
        self.seata = import_module("operations.clients.seata")

    def steps(self) -> list[tuple[Callable[[int], None], float]]:
        """Returns each step with its interval in seconds."""
        return [
            (self.replace_configuration, 0.125),
            (self.listen_to_configuration, 10),
            (self.restart_instances, 60),
            (self.publish_and_subscribe, 5),
            (self.register_nacos_instance, 0.5),
            (self.replace_job, 1),
            (self.register_executor, 2),
            (self.commit_empty_transactions, 10),
            (self.finish_branches, 0.5),
            (self.run_saga, 0.25),
            (self.stream_messages, 10),
            (self.replace_topic_and_group, 1),
            (self.request_tokens, 1),
            (self.write_samples, 60),
            (self.report_as_new_service, 1),
            (self.browse_console, 1),
        ]

    def generate(self, program: str, *arguments: object, **named: object) -> str:
        return output_of(self.run.program(program), *arguments, *options(**named))

    def fill(self) -> None:
        for first in range(0, self.size.configurations, IMPORT_BATCH):
            numbers = range(first, min(first + IMPORT_BATCH, self.size.configurations))
            items = [
                {"namespace": "public", "group": "stored", "data_id": f"stored-{number}", "live": {"content": f"{CONFIGURATION}id = {number}"}}
                for number in numbers
            ]
            self.node.call("POST", "/config/v1/import/items", {"items": items})

        self.generate("jobload", admin=self.node.admin, pid=self.node.pid, armed=self.size.jobs)
        self.fill_queue()
        self.fill_telemetry()

        rule = {"resource": "orders", "count": 1_000, "clusterMode": True, "clusterConfig": {"flowId": FLOW_ID, "thresholdType": 1}}
        self.node.call("PUT", "/quota/v1/rules/soak", {"flow": [rule]})
        self.node.call("PUT", "/job/v1/groups/soak", {"addresses": [self.application.url]})

        task = {"Type": "ServiceTask", "ServiceType": "http", "ServiceName": self.application.url, "ServiceMethod": "POST /reserve", "Next": "Done"}
        states = {"Reserve": task, "Done": {"Type": "Succeed"}}
        self.node.call("POST", "/saga/v1/machines", {"Name": "order", "StartState": "Reserve", "States": states})

    def fill_queue(self) -> None:
        for topic in ["backlog", "reminders", *(f"stored-{number}" for number in range(self.size.topics))]:
            self.node.call("PUT", f"/mq/v1/topics/{topic}", {"queues": BACKLOG_QUEUES})

        # A group that never advances keeps the backlog from expiring.
        broker = RemotingClient(BROKER_PORT)
        for queue_id in range(BACKLOG_QUEUES):
            broker.request(UPDATE_CONSUMER_OFFSET, {"consumerGroup": "stalled", "topic": "backlog", "queueId": queue_id, "commitOffset": 0})

        self.generate("mqload", pid=self.node.pid, topic="backlog", queues=BACKLOG_QUEUES, fill=self.size.messages, bytes=MESSAGE_BYTES, in_flight=1)

    def fill_telemetry(self) -> None:
        """Brings both stores to their limits with long random strings, which need far less CPU time than ordinary data."""
        for batch in range(self.run.size(self.size.telemetry_bytes // (FILLER_BYTES * FILLER_BATCH), quick=1)):
            values = [base64.b64encode(random.randbytes(FILLER_BYTES)).decode() for _ in range(FILLER_BATCH)]
            send_trace("filler", values)
            self.send_gauges(f"filler-{batch}", values)

        self.generate("traceload", pid=self.node.pid, spans=self.size.spans, connections=1, questions=0)

    def send_gauges(self, service: str, label_values: list[str]) -> None:
        def attribute(key: str, value: str) -> object:
            return {"key": key, "value": {"stringValue": value}}

        points = [{"timeUnixNano": str(time.time_ns()), "asDouble": 1, "attributes": [attribute("pool", value)]} for value in label_values]
        metrics = {
            "resource": {"attributes": [attribute("service.name", service)]},
            "scopeMetrics": [{"metrics": [{"name": "soak", "gauge": {"dataPoints": points}}]}],
        }

        response = post_json(OTLP_PORT, "/v1/metrics", {"resourceMetrics": [metrics]})
        require(not response.get("partialSuccess"), f"samples were dropped: {response}")

    def replace_configuration(self, number: int) -> None:
        send_query(NACOS_PORT, "POST", "/nacos/v1/cs/configs", dataId=f"soak-{number}", group="soak", content=CONFIGURATION)
        if number > 0:
            send_query(NACOS_PORT, "DELETE", "/nacos/v1/cs/configs", dataId=f"soak-{number - 1}", group="soak")

    def listen_to_configuration(self, _number: int) -> None:
        parse_records(self.generate("configload", clients=10, changes=2))

        for item in self.node.get("/config/v1/items?namespace=public&group=DEFAULT_GROUP")["items"]:
            self.node.call("DELETE", f"/config/v1/items/public/DEFAULT_GROUP/{item['data_id']}")

    def restart_instances(self, _number: int) -> None:
        """Registers all instances, replaces each, and disconnects. The generator sends no heartbeats, so it cannot stay for long."""
        counts = {"services": self.size.instances // INSTANCES_PER_SERVICE, "instances": INSTANCES_PER_SERVICE, "subscribers": self.size.subscribers}
        parse_records(self.generate("registryload", "restart", seconds=self.run.size(45, quick=3), **counts))

        # The next subscribers expect lists without these instances.
        time.sleep(DISCONNECT_PAUSE_S)

    def publish_and_subscribe(self, _number: int) -> None:
        parse_records(self.generate("registryload", "serial", registrations=200))

    def register_nacos_instance(self, number: int) -> None:
        """Every second instance is left to expire."""
        instance = {"serviceName": f"soak-{number}", "ip": LOOPBACK, "port": self.application.server_port}
        send_query(NACOS_PORT, "POST", "/nacos/v1/ns/instance", **instance)
        send_query(NACOS_PORT, "GET", "/nacos/v1/ns/instance/list", serviceName=instance["serviceName"])
        if number % 2 == 0:
            send_query(NACOS_PORT, "DELETE", "/nacos/v1/ns/instance", **instance)

    def replace_job(self, number: int) -> None:
        """Keeps 15 jobs that run every second, and reports the results of their runs."""
        self.node.call("PUT", f"/job/v1/jobs/soak-{number}", {"app": "soak", "handler": "work", "schedule": {"every_ms": 1_000}})

        runs = self.application.unreported_runs
        if results := [runs.get() for _ in range(runs.qsize())]:
            response = post_json(JOB_PORT, "/api/callback", results)
            require(response["code"] == 200, f"the results of runs were rejected: {response}")

        if number >= 15:
            self.node.call("DELETE", f"/job/v1/jobs/soak-{number - 15}")

    def register_executor(self, number: int) -> None:
        """Every second executor is left to expire."""
        executor = {"registryGroup": "EXECUTOR", "registryKey": f"soak-{number}", "registryValue": self.application.url}
        for operation in ["registry", "registryRemove"] if number % 2 == 0 else ["registry"]:
            response = post_json(JOB_PORT, f"/api/{operation}", executor)
            require(response["code"] == 200, f"an executor was rejected: {response}")

    def commit_empty_transactions(self, _number: int) -> None:
        parse_records(self.generate("txload", in_flight=8, rate=100, seconds=3, warmup=0))

    def finish_branches(self, number: int) -> None:
        with closing(self.seata.SeataConnection(LOOPBACK, lambda _branch, _commit: None)) as connection:
            connection.register()
            xid = connection.begin(int(TIMEOUT_S * 1000))
            connection.register_branch(xid)
            connection.register_branch(xid)
            connection.decide(xid, commit=number % 4 != 0)

    def run_saga(self, number: int) -> None:
        request = {"id": f"soak-{number}", "machine": "order", "business_key": f"order-{number}", "params": {}, "wait_ms": 30_000}
        saga = post_json(SAGA_PORT, "/saga/v1/sagas", request)
        require(saga["status"] == "SU", f"a saga has not succeeded: {saga}")

    def stream_messages(self, _number: int) -> None:
        self.generate("mqload", "--consume", pid=self.node.pid, topic="orders", rate=500, bytes=MESSAGE_BYTES, batch=32, connections=2, seconds=5)

        # Only consumed messages expire within the hour, and the generator commits no offsets.
        broker = RemotingClient(BROKER_PORT)
        for topic in ("orders", "reminders"):
            for state in self.node.get(f"/mq/v1/topics/{topic}")["queues"]:
                position = {"consumerGroup": "load", "topic": topic, "queueId": state["queue"], "commitOffset": state["next"]}
                broker.request(UPDATE_CONSUMER_OFFSET, position)

    def replace_topic_and_group(self, number: int) -> None:
        name = f"soak-{number}"
        self.node.call("PUT", f"/mq/v1/topics/{name}", {"queues": 2})

        broker = RemotingClient(BROKER_PORT)
        subscription = {"topic": name, "subString": "*", "expressionType": "TAG", "subVersion": 1}
        consumer = {"groupName": name, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING", "subscriptionDataSet": [subscription]}
        heartbeat = {"clientID": name, "consumerDataSet": [consumer], "producerDataSet": [{"groupName": name}]}
        broker.request(HEARTBEAT, {}, json.dumps(heartbeat).encode())

        body = bytes(MESSAGE_BYTES)
        broker.request(SEND_MESSAGE, {"producerGroup": name, "topic": name, "queueId": 0, "properties": f"KEYS\x01{name}\x02"}, body)
        broker.request(SEND_MESSAGE, {"producerGroup": name, "topic": "reminders", "queueId": 0, "properties": "TIMER_DELAY_SEC\x015\x02"}, body)

        position = {"consumerGroup": name, "topic": name, "queueId": 0}
        broker.request(PULL_MESSAGE, {**position, "queueOffset": 0, "maxMsgNums": 32, "subscription": "*"})
        broker.request(UPDATE_CONSUMER_OFFSET, {**position, "commitOffset": 1})

        if number > 0:
            self.node.call("DELETE", f"/mq/v1/groups/soak-{number - 1}")
            self.node.call("DELETE", f"/mq/v1/topics/soak-{number - 1}")

    def request_tokens(self, number: int) -> None:
        # A leader that is new or has stalled tells its clients to fall back to their local rule.
        eventually("the node grants tokens", lambda: are_tokens_granted(f"soak-{number}"), interval_s=0.5)

        if number % 10 == 0:
            heartbeat = {"app": f"soak-{number}", "ip": LOOPBACK, "port": self.application.server_port, "hostname": "soak", "v": "1.8.9"}
            send_query(SENTINEL_COMMAND_PORT, "GET", "/registry/machine", **heartbeat)

    def write_samples(self, _number: int) -> None:
        self.generate("sampleload", series=self.size.series, scrapes=1, connections=1, end_ms=time.time_ns() // 1_000_000)
        send_query(PROMETHEUS_PORT, "GET", "/api/v1/query", query="sum by (job) (jvm_memory_used_bytes)")

    def report_as_new_service(self, number: int) -> None:
        """Sends 100 spans and 20 series under a new service name."""
        service = f"soak-{number}"
        trace_id = send_trace(service, [random.randbytes(8).hex() for _ in range(100)])
        self.send_gauges(service, [f"pool-{index}" for index in range(20)])

        if number % 10 == 0:
            send_query(JAEGER_PORT, "GET", f"/api/traces/{trace_id}")

    def browse_console(self, number: int) -> None:
        self.node.get(CONSOLE_ROUTES[number % len(CONSOLE_ROUTES)])

        if number % 10 == 0:
            with closing(http.client.HTTPConnection(self.node.admin, timeout=TIMEOUT_S)) as connection:
                connection.request("GET", f"/watch?path=/cluster&path=/job/v1/jobs/soak-{number}")
                with connection.getresponse() as events:
                    require(events.status == 200 and events.readline(), "a watch has no event")
