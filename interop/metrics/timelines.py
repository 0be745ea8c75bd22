"""Plays a generated timeline of alerts and webhook failures to a node, and to Prometheus with Alertmanager.

After each step, both must have brought their receiver to the same state, with the same last message of each group.
"""

import json
import random
import time
from http.server import BaseHTTPRequestHandler
from typing import Any

from servers import IS_LONG, SEED, Node, Process, Prometheus, eventually, expect, passed, serve

MOCK_PORT = 19000
ALERTS = [(name, database) for name in ["Down", "Slow"] for database in ["a", "b", "c"]]
ANNOTATIONS = {"summary": "{{ $labels.database }} in {{ $externalLabels.region }}"}
RULES = {
    "groups": [
        {
            "name": "databases",
            "rules": [
                {"alert": "Down", "expr": 'fault{kind="Down"} > 0', "annotations": ANNOTATIONS},
                {"alert": "Slow", "expr": 'fault{kind="Slow"} > 0', "for": "1s", "annotations": ANNOTATIONS},
            ],
        }
    ]
}
CONFIG = {
    "global": {"scrape_interval": "500ms", "evaluation_interval": "500ms", "external_labels": {"region": "east"}},
    "scrape_configs": [{"job_name": "databases", "static_configs": [{"targets": [f"127.0.0.1:{MOCK_PORT}"]}]}],
    "rule_files": ["rules.yml"],
    "alerting": {"alertmanagers": [{"static_configs": [{"targets": ["127.0.0.1:19093"]}]}]},
}
ROUTING = {
    "route": {"receiver": "ops", "group_by": ["alertname"], "group_wait": "500ms", "group_interval": "1s"},
    "receivers": [{"name": "ops", "webhook_configs": [{"url": f"http://127.0.0.1:{MOCK_PORT}/original"}]}],
}

faults: set[tuple[str, str]] = set()
# The status with which the webhook rejects the messages of a group.
rejections: dict[str, int] = {}
messages: dict[str, list[dict[str, Any]]] = {"/diwan": [], "/original": []}


def respond(call: BaseHTTPRequestHandler, body: bytes) -> tuple[int, str]:
    if call.path == "/metrics":
        return 200, "".join(f'fault{{kind="{name}",database="{database}"}} {int((name, database) in faults)}\n' for name, database in ALERTS)

    message = json.loads(body)
    status = rejections.get(message["groupLabels"]["alertname"], 200)
    if status == 200:
        messages[call.path].append(message)
    return status, ""


def open_incidents(path: str, group: str) -> set[tuple[str, str]]:
    """Returns the alerts of a group that the receiver has seen firing, and not yet resolved."""
    alerts = (alert for message in list(messages[path]) for alert in message["alerts"] if alert["labels"]["alertname"] == group)
    statuses = {alert["labels"]["database"]: alert["status"] for alert in alerts}
    return {(group, database) for database, status in statuses.items() if status == "firing"}


def last_message(path: str, group: str) -> object:
    """Returns the parts of a group's last message that do not depend on timing."""
    sent = [message for message in messages[path] if message["groupLabels"] == {"alertname": group}]
    if not sent:
        return None
    firing = [alert for alert in sent[-1]["alerts"] if alert["status"] == "firing"]
    return sent[-1]["status"], {alert["fingerprint"]: (alert["labels"], alert["annotations"]) for alert in firing}


def wait_for_group(group: str, step: int) -> None:
    expected = {fault for fault in faults if fault[0] == group}
    eventually(f"{group} in step {step}", lambda: [open_incidents(path, group) for path in messages], [expected, expected])
    expect(f"the last message about {group} in step {step}", last_message("/diwan", group), last_message("/original", group))


def play_timeline(steps: int) -> None:
    generator = random.Random(SEED)
    for step in range(steps):
        failing, working = generator.sample(["Down", "Slow"], 2)
        rejections[failing] = generator.choice([200, 404, 429, 500])
        faults.symmetric_difference_update(generator.sample(ALERTS, generator.randint(1, 4)))

        wait_for_group(working, step)
        time.sleep(generator.uniform(0, 2))
        rejections.clear()
        wait_for_group(failing, step)

    for message in messages["/diwan"]:
        is_firing = any(alert["status"] == "firing" for alert in message["alerts"])
        expect("the status of a message", message["status"], "firing" if is_firing else "resolved")
    passed(f"{steps} steps give the same state, in {len(messages['/diwan'])} and {len(messages['/original'])} messages")


def main() -> None:
    flags = ["--config.file=config.yml", "--storage.path=data", "--web.listen-address=127.0.0.1:19093", "--cluster.listen-address="]
    alertmanager = Process("alertmanager", 19093, ["prometheus-alertmanager", *flags])
    (alertmanager.directory / "config.yml").write_text(json.dumps(ROUTING))
    prometheus = Prometheus("prometheus", 19090, CONFIG)
    (prometheus.directory / "rules.yml").write_text(json.dumps(RULES))

    with serve(MOCK_PORT, respond), alertmanager, prometheus, Node("node") as node:
        (node.directory / "url").write_text(f"http://127.0.0.1:{MOCK_PORT}/diwan")
        node.store_config(prometheus.directory / "config.yml")
        node.diwan("metrics", "rules", "put", prometheus.directory / "rules.yml")
        node.diwan("metrics", "receivers", "put", "ops", "--kind", "webhook", "--url-file", "url", "--match", 'job="databases"')
        play_timeline(60 if IS_LONG else 10)


if __name__ == "__main__":
    main()
