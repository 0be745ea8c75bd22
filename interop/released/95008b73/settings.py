"""Sample values for the keys of 95008b73, and the checks of its files for the proxies and for scraping."""
import subprocess
from collections.abc import Iterator
from pathlib import Path

from released import Release
from testkit import TIMEOUT_S

HERE = Path(__file__).resolve().parent
PREVIOUS = Release("cb9f411f").module("settings")
SUBJECT = "prometheus.yml and the files of diwan db and diwan mesh"
FILES = PREVIOUS.FILES | {
    "accepted-token": "0123456789abcdef0123456789abcdef\n",
    "saga-headers": "stock Authorization: Bearer token-of-tests\n",
    "backup.key": "AGE-SECRET-KEY-PQ-1QWQPS0YERF2PUEXFNZSST0H6TG69VCTLY45Z5WKLR605Y3X0NV9QD872SE\n",
}
# The settings are only validated, so no node connects to these URLs.
SAMPLES = PREVIOUS.SAMPLES | {
    "bind": '"127.0.0.1"',
    "advertise": '"127.0.0.1"',
    "published_ports": '["19876:9876"]',
    "zone": '"east"',
    "storage.mq_directory": '"config"',
    "backup.destination": '"backups"',
    "backup.key_file": '"config/backup.key"',
    "cluster.accepted_token_file": '"config/accepted-token"',
    "cluster.leader_zone": '"east"',
    "security.proxy_protocol_from": '["10.0.0.0/28"]',
    "security.proxy_protocol_except": '["console.listen"]',
    "security.forwarded_for_from": '["10.0.0.16/28"]',
    "saga.headers_file": '"config/saga-headers"',
    "saga.participant_ca": '"config/ca.pem"',
    "saga.participant_certificate": '"config/node.pem"',
    "saga.participant_key": '"config/node.key"',
    "config.advertise": '"127.0.0.1:18848"',
    "config.advertise_apollo": '"127.0.0.1:18080"',
    "metrics.promote_resource_attributes": '["service.version"]',
    "metrics.external_url": '"https://diwan.invalid"',
    "metrics.chat_proxy": '"http://proxy.invalid:3128"',
    "metrics.cors_origins": '["https://*.grafana.invalid"]',
    "metrics.scrape_registry_headers_file": '"config/headers"',
}
# The exit code 0 means that a file is valid, and that all its keys have an effect.
VALID_FILES = {
    "db/database-bank.yaml": ["db", "check"],
    "mesh/discovery.yaml": ["mesh", "check"],
    "prometheus.yml": ["metrics", "config", "check"],
}


def check(binary: str, root: Path) -> Iterator[str]:
    for path, command in VALID_FILES.items():
        result = subprocess.run([binary, *command, HERE / path], cwd=root, capture_output=True, text=True, timeout=TIMEOUT_S)
        if result.returncode:
            yield f"{path}: exit code {result.returncode}, was 0: {result.stdout}{result.stderr}"
