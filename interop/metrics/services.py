"""Sends the metrics of Java services to a node: with OpenTelemetry's agent, with Micrometer and with SOFALookout's client.

One of the metrics fires an alert.
"""

import itertools
import json
import re
import time
from contextlib import ExitStack
from pathlib import Path

from readers import check_grafana, check_promtool
from servers import IS_LONG, TIMEOUT_S, Labels, Node, Process, eventually, expect, passed, request

TARGET = Path(__file__).resolve().parents[1] / "observe/java/target"
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
PACKAGE = "com.diwan.interop.observe"
DELTA_OVER_GRPC = {
    "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc",
    "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE": "delta",
    "OTEL_METRIC_EXPORT_INTERVAL": "1000",
}
SETTINGS = 'scrape_services = ["scraped"]\nscrape_interval_ms = 1000\nevaluation_interval_ms = 1000'
RULES = """
groups:
  - name: shop
    rules:
      - record: job:slow_checkouts:ratio
        expr: 1 - sum by (job) (shop_checkout_seconds_bucket{le="0.5"}) / sum by (job) (shop_checkout_seconds_count)
      - alert: SlowCheckouts
        expr: job:slow_checkouts:ratio > 0.1
        for: 1s
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the checkouts of {{ $labels.job }} are slow"
"""
ALERT = ({"alertname": "SlowCheckouts", "job": "scraped", "severity": "page"}, {"summary": "25% of the checkouts of scraped are slow"})


def with_agent(name: str, port: int, settings: dict[str, str]) -> Process:
    command = [*JAVA, f"-javaagent:{TARGET}/opentelemetry-javaagent.jar", "-cp", TARGET / "classes", f"{PACKAGE}.PlainService", port]
    return Process(name, port, command, {"OTEL_SERVICE_NAME": name, **settings})


def with_libraries(name: str, port: int | None, main: str, *arguments: object) -> Process:
    # The clients of Nacos and SOFALookout write files in the home directory.
    return Process(name, port, [*JAVA, "-Duser.home=.", "-cp", f"{TARGET}/classes:{TARGET}/lib/*", f"{PACKAGE}.{main}", *arguments])


def check_exemplars(node: Node, selector: str, service: str) -> None:
    def spans(trace_id: str) -> set[tuple[str, str]]:
        status, body = request(f"http://127.0.0.1:16686/api/traces/{trace_id}")
        traces = json.loads(body)["data"] if status == 200 else []
        return {(trace["processes"][span["processID"]]["serviceName"], span["spanID"]) for trace in traces for span in trace["spans"]}

    eventually(f"{selector} has exemplars", lambda: bool(node.data("query_exemplars", {"query": selector})))
    for ids in (one["labels"] for series in node.data("query_exemplars", {"query": selector}) for one in series["exemplars"]):
        eventually(f"the trace of the exemplar {ids}", lambda ids=ids: spans(ids["trace_id"]), {(service, ids["span_id"])})


def check_jvm(node: Node, agent: Process) -> None:
    job = f'job="{agent.name}"'
    for query in [
        f'sum(jvm_memory_used_bytes{{{job}, jvm_memory_type="heap"}}) > 1e6',
        f"jvm_cpu_time_seconds_total{{{job}}} > 0.5",
        f"jvm_cpu_recent_utilization_ratio{{{job}}} <= 1",
        f'jvm_class_count{{{job}}} and on (job, instance) target_info{{telemetry_sdk_language="java"}}',
        # The counters can arrive as deltas, but the number of classes never does. The JVM reads them one after another.
        f"abs(jvm_class_loaded_total{{{job}}} - jvm_class_unloaded_total - jvm_class_count) < 500",
    ]:
        eventually(f"the number of results of {query}", lambda query=query: len(node.values(query)), 1)


def place_orders(agents: list[Process]) -> None:
    for agent in agents:
        agent.wait_until_ready(TIMEOUT_S)
    # The agent exports logs every second, so a warning for each export would repeat.
    for _ in range(4):
        for agent, query in itertools.product(agents, ["", "", "?fail"]):
            expect("the status of an order", request(f"{agent.url}/orders{query}")[0], 500 if query else 200)
        time.sleep(1.1)


def check_agent(node: Node, agent: Process) -> None:
    has_short_interval = "OTEL_METRIC_EXPORT_INTERVAL" in agent.environment
    if has_short_interval or IS_LONG:
        check_jvm(node, agent)
    else:
        # The default interval is one minute. The export at shutdown has the requests, but not the metrics of the JVM.
        agent.stop()
    job, duration = f'job="{agent.name}"', "http_server_request_duration_seconds"
    orders = f'{{{job}, http_route="/orders", http_request_method="GET"}}'
    eventually(f"the requests of {job}", lambda: node.values(f"{duration}_count{orders}", "http_response_status_code"), {"200": 8, "500": 4})
    buckets = node.values(f"sum by (le) ({duration}_bucket{orders})", "le")
    counts = [buckets[bound] for bound in sorted(buckets, key=float)]
    expect(f"the buckets of {job}", (len(counts), counts == sorted(counts), buckets["+Inf"], "0.005" in buckets), (15, True, 12, True))
    expect(f"the total duration of {job}", node.values(f"sum({duration}_sum{orders}) > bool 0"), {"": 1})
    check_exemplars(node, f"{duration}_bucket{orders}", agent.name)
    agent.stop()
    warnings = [line for line in agent.log().splitlines() if re.search(r"\b(WARN|WARNING|ERROR|SEVERE)\b", line)]
    # The interval is also the timeout of an export, which a starting JVM can exceed.
    expect(f"the warnings of {job}", [line for line in warnings if not (has_short_interval and line.endswith("Exporter timed out"))], [])
    passed(f"OpenTelemetry's agent, {agent.name}")


def check_micrometer(node: Node, service: Process) -> None:
    service.wait_until_ready(TIMEOUT_S)
    for duration_ms in 50, 50, 250, 2000:
        expect("the status of a checkout", request(f"{service.url}/checkout?{duration_ms}")[0], 200)
    for job, unit, bounds, total in ("pushed", "milliseconds", ["100", "500"], 2350), ("scraped", "seconds", ["0.1", "0.5"], 2.35):
        for query, label, values in [
            (f'shop_orders_total{{job="{job}"}}', "payment_method", {"card": 4}),
            (f'shop_checkout_{unit}_bucket{{job="{job}"}}', "le", {bounds[0]: 2, bounds[1]: 3, "+Inf": 4}),
            (f'shop_checkout_{unit}_count{{job="{job}"}}', "", {"": 4}),
            (f'shop_checkout_{unit}_sum{{job="{job}"}}', "", {"": total}),
            (f'shop_queue_bytes{{job="{job}"}}', "", {"": 4096}),
            (f'sum(jvm_memory_used_bytes{{job="{job}", area="heap"}}) > bool 1e6', "", {"": 1}),
        ]:
            eventually(query, lambda query=query, label=label: node.values(query, label), values)
    passed("Micrometer's OTLP registry")

    def targets() -> list[tuple[str, str]]:
        return [(one["scrapeUrl"], one["health"]) for one in node.data("targets", {"scrapePool": "scraped"})["activeTargets"]]

    eventually("the targets", targets, [(f"{service.url}/actuator/prometheus", "up")])
    check_exemplars(node, 'shop_checkout_seconds_bucket{job="scraped"}', "scraped")
    passed("Micrometer's Prometheus registry, found through Nacos")


def check_lookout(node: Node) -> None:
    eventually("the gauge", lambda: node.values("till_drawers", "app"), {"till": 7})
    eventually("three reports of sales", lambda: node.values("changes(till_sales_total[5m])").get("", 0) >= 2)
    # The client reports the count and the rate of each step of 2 s. The counter is the sum of all steps.
    # A report can arrive between the two selectors of the query. A wrong total would never correct itself.
    difference = "till_sales_total - sum_over_time(till_sales_rate[5m]) * 2"
    eventually("the difference between the counter and the sum of its steps", lambda: node.values(difference, "app"), {"till": 0})
    passed("SOFALookout's client")


def alertmanager() -> Process:
    flags = ["--config.file=config.yml", "--storage.path=data", "--web.listen-address=127.0.0.1:19093", "--cluster.listen-address="]
    process = Process("alertmanager", 19093, ["prometheus-alertmanager", *flags])
    (process.directory / "config.yml").write_text(json.dumps({"route": {"receiver": "none"}, "receivers": [{"name": "none"}]}))
    return process


def add_rules(node: Node, manager: Process) -> None:
    (node.directory / "shop.yml").write_text(RULES)
    (node.directory / "url").write_text(manager.url)
    node.diwan("metrics", "rules", "put", "shop.yml")
    node.diwan("metrics", "receivers", "put", "oncall", "--kind", "alertmanager", "--url-file", "url", "--match", 'severity="page"')


def active_alerts(manager: Process) -> list[tuple[Labels, Labels]]:
    return [(one["labels"], one["annotations"]) for one in json.loads(request(f"{manager.url}/api/v2/alerts")[1])]


def check_alert(node: Node, manager: Process) -> None:
    manager.wait_until_ready(TIMEOUT_S)
    eventually("the alerts of Alertmanager", lambda: active_alerts(manager), [ALERT])
    firing = [(one["labels"], one["annotations"]) for one in node.data("alerts", {})["alerts"] if one["state"] == "firing"]
    assert ALERT in firing, f"WRONG: the node lists the alerts {firing}"
    passed("an alert reaches Alertmanager")


def main() -> None:
    with ExitStack() as stack:
        node = stack.enter_context(Node("services", SETTINGS))
        manager = stack.enter_context(alertmanager().spawn())
        add_rules(node, manager)
        stack.enter_context(with_libraries("lookout", None, "Main", "lookout", 600).spawn())
        micrometer = stack.enter_context(with_libraries("micrometer", 18103, "MicrometerService", 18103).spawn())
        agents = [stack.enter_context(it.spawn()) for it in (with_agent("default", 18101, {}), with_agent("delta-over-grpc", 18102, DELTA_OVER_GRPC))]
        check_micrometer(node, micrometer)
        place_orders(agents)
        for agent in agents:
            check_agent(node, agent)
        check_lookout(node)
        check_alert(node, manager)
        check_grafana(node)
        check_promtool(node)
        micrometer.kill()
        eventually("the series of a deregistered instance", lambda: node.values('{job="scraped", __name__=~"up|shop_queue_bytes"}', "__name__"), {})
        eventually("the alerts of Alertmanager", lambda: active_alerts(manager), [])
        passed("the series of a deregistered instance become stale, and its alert is resolved")


if __name__ == "__main__":
    main()
