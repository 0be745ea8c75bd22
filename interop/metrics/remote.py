"""Checks remote write in both directions, remote queries, and the forwarding of spans and logs."""

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler

import grpc
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2_grpc import LogsServiceStub
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2_grpc import TraceServiceStub
from servers import TIMEOUT_S, Node, Prometheus, Store, VictoriaMetrics, encode_samples, encode_series, eventually, expect, passed, request, serve

START_S = int(time.time()) - 600
COLLECTOR_PORT = 14318
SENDER = {
    "global": {"scrape_interval": "200ms"},
    "scrape_configs": [{"job_name": "prometheus", "static_configs": [{"targets": ["127.0.0.1:19091"]}]}],
    "remote_write": [
        {"url": "http://127.0.0.1:9090/api/v1/write", "queue_config": {"batch_send_deadline": "200ms"}, "metadata_config": {"send_interval": "1s"}}
    ],
}


def check_sender(node: Node) -> None:
    with Prometheus("sender", 19091, SENDER) as sender:
        eventually("ten scrapes arrive", lambda: node.values('count_over_time(up{job="prometheus"}[5m])').get("", 0) >= 10)
        # The last complete scrape of the sender is the end of the comparison.
        at = sender.values('timestamp(up{job="prometheus"})')[""]
        expected = sender.samples('{job="prometheus"}[5m]', time=at)
        assert len(expected) > 200, f"WRONG: Prometheus has only {len(expected)} series"
        eventually("the samples of Prometheus", lambda: node.samples('{job="prometheus"}[5m]', time=at), expected)
        metric = {"metric": "prometheus_http_requests_total"}
        eventually("the metadata of Prometheus", lambda: node.data("metadata", metric), sender.data("metadata", metric))
        expect("the samples that Prometheus could not send", sender.values("sum(prometheus_remote_storage_samples_failed_total)"), {"": 0})
    passed(f"Prometheus writes {sum(map(len, expected.values()))} samples into the node")


def has_retried(signal: str) -> bool:
    lines = request("http://127.0.0.1:8790/metrics")[1].decode().splitlines()
    counters = (line for line in lines if line.startswith("diwan_forward_requests_total") and f'"{signal}"' in line and '"retried"' in line)
    return any(float(line.split()[-1]) > 0 for line in counters)


def check_target(target: Store) -> None:
    expected: dict[str, list[tuple[int, str]]] = {}

    def write(part: int) -> None:
        """Writes ten more seconds of 200 series, one request per second."""
        for second in range(part * 10, part * 10 + 10):
            message, at = b"", (START_S + second) * 1000
            for number in range(200):
                labels, value = {"__name__": "forwarded_total", "number": str(number), "city": "Zürich"}, number * second / 4
                message += encode_series(labels, encode_samples([(at, value)]))
                expected.setdefault(json.dumps(labels, sort_keys=True), []).append((at, repr(value)))
            node.write(message)

    def delivered() -> object:
        return target.samples("forwarded_total[5m]", time=START_S + 100)

    with target, Node(f"to-{target.name}", f'remote_write = "{target.url}/api/v1/write"') as node:
        write(0)
        eventually(f"the samples in {target.name}", delivered, expected)
        target.stop()
        write(1)
        eventually("the node retries", lambda: has_retried("metrics"))
        node.stop()
        node.start()
        write(2)
        node.kill()
        target.start()
        node.configure(f'remote_write = "{target.url}/api/v1/write"\nremote_query = "{target.url}"')
        node.start()
        write(3)
        eventually(f"the samples in {target.name} after its outage", delivered, expected)
        passed(f"{target.name} receives every sample across its outage, a restart and a kill of the node")

        node.kill()
        shutil.rmtree(node.directory / "data")
        node.start()
        expect("the history after the loss of the node's disk", node.samples("forwarded_total[5m]", time=START_S + 100), expected)
        passed(f"{target.name} is a second copy of the samples")

        target.write(encode_series({"__name__": "only_remote", "site": "north"}, encode_samples([(START_S * 1000, 42)])))
        eventually("the remote series", lambda: target.values("only_remote", time=START_S), {"": 42})
        expect("a remote query", node.values("only_remote * 2", "site", time=START_S), {"north": 84})
        span = {"start": START_S, "end": START_S + 30}
        ranged = {"query": "sum(rate(forwarded_total[20s]))", "step": 10, **span}
        expect("a remote range query", node.data("query_range", ranged, "POST"), target.data("query_range", ranged))
        selected = {"match[]": "only_remote", **span}
        expect("the remote series", node.data("series", selected), [{"__name__": "only_remote", "site": "north"}])
        expect("the remote labels", node.data("labels", selected), ["__name__", "site"])
        expect("the remote label values", node.data("label/site/values", selected), ["north"])
        errors = [(status, body["error"]) for status, body in (it.call("GET", "query", {"query": "sum(", "time": START_S}) for it in (node, target))]
        expect("an invalid remote query", errors[0], errors[1])
        target.kill()
        status, body = node.call("GET", "query", {"query": "only_remote"})
        expect(f"a query without the remote server: {body}", (status, "metrics.remote_query" in body["error"]), (502, True))
        passed(f"{target.name} executes the node's queries")


@contextmanager
def collector(received: set[str], busy_requests: int = 0) -> Iterator[None]:
    """Runs an OTLP/HTTP endpoint that records the names of spans and the bodies of logs. It rejects the first requests."""
    statuses = iter([503] * busy_requests)

    def respond(call: BaseHTTPRequestHandler, body: bytes) -> tuple[int, str]:
        status = next(statuses, 200)
        if status == 200:
            received.update(decode(call.path, call.headers["Content-Type"], body))
        return status, ""

    with serve(COLLECTOR_PORT, respond):
        yield


def decode(path: str, content_type: str, body: bytes) -> list[str]:
    if path == "/v1/traces":
        resources = ExportTraceServiceRequest.FromString(body).resource_spans
        services = [(next(it.value.string_value for it in one.resource.attributes if it.key == "service.name"), one) for one in resources]
        return [f"{service}: {span.name}" for service, one in services for scope in one.scope_spans for span in scope.spans]
    expect("the path of a forwarded request", path, "/v1/logs")
    if content_type == "application/json":
        scopes = [scope for one in json.loads(body)["resourceLogs"] for scope in one["scopeLogs"]]
        return [record["body"]["stringValue"] for scope in scopes for record in scope["logRecords"]]
    resources = ExportLogsServiceRequest.FromString(body).resource_logs
    return [record.body.string_value for one in resources for scope in one.scope_logs for record in scope.log_records]


def send_telemetry(part: int) -> set[str]:
    """Sends a span and a log record in each protocol, and returns what the collector must record."""
    now_ns = time.time_ns()

    def spans(name: str, number: int) -> ExportTraceServiceRequest:
        ids = {"trace_id": bytes([part + 1, number] * 8), "span_id": bytes([number] * 8)}
        span = {"name": f"{name} {part}", "start_time_unix_nano": now_ns, "end_time_unix_nano": now_ns + 1000, **ids}
        resource = {"attributes": [{"key": "service.name", "value": {"string_value": "shop"}}]}
        return ExportTraceServiceRequest(resource_spans=[{"resource": resource, "scope_spans": [{"spans": [span]}]}])

    def logs(text: str) -> ExportLogsServiceRequest:
        return ExportLogsServiceRequest(resource_logs=[{"scope_logs": [{"log_records": [{"body": {"string_value": f"{text} {part}"}}]}]}])

    zipkin = {"traceId": f"{part + 1:032x}", "id": "1" * 16, "name": f"zipkin {part}", "timestamp": now_ns // 1000, "duration": 1}
    json_logs = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": f"JSON log {part}"}}]}]}]}
    for url, kind, body, status in [
        ("4318/v1/traces", "x-protobuf", spans("HTTP", 1).SerializeToString(), 200),
        ("9411/api/v2/spans", "json", json.dumps([zipkin | {"localEndpoint": {"serviceName": "post"}}]).encode(), 202),
        ("4318/v1/logs", "x-protobuf", logs("HTTP log").SerializeToString(), 200),
        ("4318/v1/logs", "json", json.dumps(json_logs).encode(), 200),
    ]:
        expect(url, request(f"http://127.0.0.1:{url}", body, {"Content-Type": f"application/{kind}"})[0], status)
    with grpc.insecure_channel("127.0.0.1:4317", [("grpc.enable_http_proxy", 0)]) as channel:
        TraceServiceStub(channel).Export(spans("gRPC", 2), TIMEOUT_S, wait_for_ready=True)
        LogsServiceStub(channel).Export(logs("gRPC log"), TIMEOUT_S)
    return {f"{name} {part}" for name in ["shop: HTTP", "shop: gRPC", "post: zipkin", "HTTP log", "gRPC log", "JSON log"]}


def check_forwarding(node: Node) -> None:
    received: set[str] = set()
    with collector(received):
        sent = send_telemetry(0)
        eventually("the forwarded spans and logs", lambda: sent - set(received), set())
    sent |= send_telemetry(1)
    eventually("the node retries", lambda: has_retried("traces") and has_retried("logs"))
    node.kill()
    node.start()
    sent |= send_telemetry(2)
    with collector(received, busy_requests=3):
        eventually("the spans and logs after the outage", lambda: sent - set(received), set())
    passed("spans and logs are forwarded across an outage and a kill of the node")


def main() -> None:
    with Node("forwarding", f'[observe]\nforward = "http://127.0.0.1:{COLLECTOR_PORT}"') as node:
        check_forwarding(node)
        check_sender(node)
    check_target(Prometheus("prometheus", 19090))
    check_target(VictoriaMetrics("victoria-metrics", 18428))


if __name__ == "__main__":
    main()
