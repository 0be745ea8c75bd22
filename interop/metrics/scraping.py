"""Gives the same prometheus.yml to a node and to Prometheus, and compares their targets and series."""

import json
import ssl
from http.server import BaseHTTPRequestHandler
from typing import Any

from servers import DIWAN, WORK, Node, Prometheus, Store, eventually, passed, run, serve

ADDRESS = "127.0.0.1:19000"
FILES = WORK / "files"
PAGE = 'requests_total{job="own",instance="",path="/Cart/17"} 3\nrequests_total{exported_job="a",job="b"} 4\ngo_threads 9\n'
TLS = {"ca_file": f"{FILES}/ca.pem", "cert_file": f"{FILES}/localhost.pem", "key_file": f"{FILES}/localhost.key", "server_name": "localhost"}
JOBS: dict[str, dict[str, Any]] = {
    "plain": {"static_configs": [{"targets": [ADDRESS], "labels": {"team": "a", "__param_y": "1 2"}}], "params": {"x": ["0", "3"]}},
    "honoured": {"honor_labels": True, "basic_auth": {"username": "me", "password_file": f"{FILES}/password"}},
    "redirected": {"metrics_path": "/moved", "authorization": {"credentials": "token"}, "scrape_interval": "2s"},
    "limited": {"sample_limit": 2},
    "secure": {"scheme": "https", "tls_config": TLS, "static_configs": [{"targets": ["127.0.0.1:19443"]}]},
    "probe": {
        "static_configs": [{"targets": ["https://shop.test/", "https://pay.test/", "ignored"]}],
        "relabel_configs": [
            {"source_labels": ["__address__"], "regex": "https:.*", "action": "keep"},
            {"source_labels": ["__address__"], "target_label": "__param_target"},
            {"source_labels": ["__param_target"], "target_label": "instance"},
            {"source_labels": ["instance"], "target_label": "shard", "modulus": 97, "action": "hashmod"},
            {"target_label": "__address__", "replacement": ADDRESS},
        ],
    },
    "discovered": {
        "static_configs": [],
        "file_sd_configs": [{"files": [f"{FILES}/*.yml"]}],
        "http_sd_configs": [{"url": f"http://{ADDRESS}/targets"}],
        "relabel_configs": [
            {"regex": "__meta_(url|filepath|rack)", "action": "labelmap"},
            {"source_labels": ["rack"], "regex": "(?P<row>[a-z]+)(\\d+)", "target_label": "row_$row", "replacement": "${2}x"},
        ],
        "metric_relabel_configs": [
            {"source_labels": ["__name__"], "regex": "go_.*", "action": "drop"},
            {"source_labels": ["path"], "target_label": "path", "action": "lowercase"},
            {"regex": "exported_ex.*", "action": "labeldrop"},
        ],
    },
}


def respond(call: BaseHTTPRequestHandler, _: bytes) -> tuple[int, str]:
    if call.path == "/moved":
        return 307, "/metrics"
    if call.path == "/targets":
        return 200, json.dumps([{"targets": [ADDRESS], "labels": {"__meta_rack": "b12"}}])
    return 200, f'{PAGE}request{{url="{call.path}",authorization="{call.headers.get("Authorization", "")}"}} 1\n'


def describe(store: Store) -> list[str]:
    """Returns the targets and the current samples of the jobs."""
    keys = ["labels", "scrapePool", "scrapeUrl", "scrapeInterval", "scrapeTimeout", "health"]
    targets = [[target[key] for key in keys] for target in store.data("targets", {})["activeTargets"] if target["scrapePool"] != "diwan"]

    # After a failed scrape, Prometheus counts the samples that it has discarded.
    query = '{job!="diwan", __name__=~".+", __name__!="scrape_duration_seconds"} unless {job="limited"} or up{job="limited"}'
    samples = [[series["metric"], series["value"][1]] for series in store.data("query", {"query": query})["result"]]
    return sorted(json.dumps(item, sort_keys=True) for item in targets + samples)


def main() -> None:
    FILES.mkdir(parents=True)
    run(DIWAN, "cert", "dev", "localhost", "--dir", FILES)
    (FILES / "password").write_text("secret\n")
    (FILES / "a.yml").write_text(f"- targets: ['{ADDRESS}']\n  labels: {{__meta_rack: a7}}\n")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=TLS["ca_file"])
    context.load_cert_chain(TLS["cert_file"], TLS["key_file"])
    context.verify_mode = ssl.CERT_REQUIRED

    jobs = [{"job_name": name, "static_configs": [{"targets": [ADDRESS]}], **job} for name, job in JOBS.items()]
    prometheus = Prometheus("prometheus", 19090, {"global": {"scrape_interval": "1s"}, "scrape_configs": jobs})
    with serve(19000, respond), serve(19443, respond, context), prometheus, Node("node", f'prometheus_directory = "{FILES}"') as node:
        node.store_config(prometheus.directory / "config.yml")
        for count in [8, 7]:
            eventually("the targets of Prometheus", lambda: prometheus.values("sum(up)"), {"": count})
            eventually("the differences from Prometheus", lambda: set(describe(node)) ^ set(describe(prometheus)), set())
            (FILES / "a.yml").unlink(missing_ok=True)
        passed(f"{len(describe(node))} targets and series agree with Prometheus, also after a discovery file is deleted")


if __name__ == "__main__":
    main()
