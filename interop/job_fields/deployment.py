"""A scheduler with two stock executors behind a gateway."""

import contextlib
import json
import os
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from testkit import LOOPBACK, Node, Server, eventually, free_port, http_request

from .gateway import Gateway

# The default of xxl-job-admin.
TOKEN = "default_token"
# The zone of xxl-job-admin's image.
ZONE = "Asia/Shanghai"
EXECUTOR_RELEASES = ["2.5.0", "3.3.2"]
LAUNCHER = Path(__file__).parents[1] / "xxl/xxl"
DUMP = """
INSERT INTO xxl_job_group (id, app_name, title, address_type) VALUES (1, 'imported', 'imported', 0);
INSERT INTO xxl_job_info (id, job_group, job_desc, schedule_type, schedule_conf, executor_handler, executor_route_strategy,
    executor_block_strategy, misfire_strategy, glue_type, trigger_status)
VALUES (1, 1, 'imported', 'CRON', '0 0 2 * * ?', 'echo', 'FIRST', 'SERIAL_EXECUTION', 'DO_NOTHING', 'BEAN', 0);
"""


class Deployment:
    """The admin API at `url`, which is that of xxl-job-admin 2.5.0 or of Diwan."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.gateway = Gateway()
        self.executors: list[Server] = []
        self.group = 0
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())

    def post(self, path: str, **fields: object) -> Any:
        request = urllib.request.Request(self.url + path, urllib.parse.urlencode(fields).encode(), {"xxl-job-access-token": TOKEN})
        with self._opener.open(request, timeout=60) as response:
            return json.load(response)

    def require(self, path: str, **fields: object) -> Any:
        response = self.post(path, **fields)
        assert response["code"] == 200, f"{path}: {response}"
        return response.get("content")

    def records(self, job: int) -> list[dict[str, Any]]:
        """Returns the scheduler's records of a job's runs, the oldest first."""
        page = self.post("/joblog/pageList", jobGroup=self.group, jobId=job, logStatus=-1, filterTime="", start=0, length=100)
        return sorted(page["data"], key=lambda record: record["id"])

    def has_started(self, job: int) -> bool:
        return any(f'"job":{job},' in executor.log() for executor in self.executors)


@contextlib.contextmanager
def with_executors(url: str, directory: Path) -> Iterator[Deployment]:
    deployment = Deployment(url)
    # Diwan accepts the token instead.
    deployment.post("/login", userName="admin", password="123456")

    with contextlib.ExitStack() as running:
        for release in EXECUTOR_RELEASES:
            port = free_port()
            command = [LAUNCHER, "java", "--app", "fields", "--port", port, "--admin", url, "--token", TOKEN, "--log", directory / release]
            executor = Server(f"executor {release}", command, [port], env={**os.environ, "XXL_VERSION": release})
            deployment.executors.append(running.enter_context(executor))
            deployment.gateway.serve(release, port)
            # The first request loads classes, which can exceed the scheduler's timeout.
            http_request(f"{LOOPBACK}:{port}", "POST", "/idleBeat", '{"jobId": 0}', {"xxl-job-access-token": TOKEN})

        app = f"fields-{port}"
        deployment.require("/jobgroup/save", appname=app, title="fields", addressType=1, addressList=",".join(deployment.gateway.executors))
        groups = eventually("the group is listed", lambda: deployment.post("/jobgroup/pageList", appname=app, start=0, length=9)["data"])
        deployment.group = groups[0]["id"]
        yield deployment


@contextlib.contextmanager
def migrated_node(binary: str, directory: Path) -> Iterator[str]:
    """Runs a node in UTC that has imported a database from `ZONE`. Yields the URL of its admin API."""
    port = free_port()
    settings = f'[job]\nlisten = "{LOOPBACK}:{port}"\naccess_token = "{TOKEN}"'

    with Node(binary, directory, settings, roles=["job"], ports=[port], env={**os.environ, "TZ": "UTC"}) as node:
        command = [node.binary, "migrate", "xxl-job", "-", "--zone", ZONE, "--admin", node.admin]
        eventually("the import", lambda: subprocess.run(command, input=DUMP, text=True, capture_output=True), lambda it: it.returncode == 0)
        yield f"http://{LOOPBACK}:{port}/xxl-job-admin"
