"""The node of 95008b73's checks, and the servers that its data refers to."""
import atexit
import base64
import contextlib
import functools
import http.client
import http.server
import json
import os
import pwd
import socket
import ssl
import subprocess
import tempfile
import threading
from pathlib import Path
from typing import Any

from released import KEEP_HOURS, PASSWORDS, NodeWithLogins
from testkit import TIMEOUT_S, Server, eventually

# The archive contains these addresses, so a check cannot choose free ones. No other test uses this network or this port.
DATABASE_HOST = "127.0.95.1"
BASE_HOST = "127.0.95.2"
LANE_HOST = "127.0.95.3"
DRAINED_HOST = "127.0.95.4"
ABORTED_HOST = "127.0.95.5"
INSTANCE_HOSTS = (BASE_HOST, LANE_HOST, DRAINED_HOST, ABORTED_HOST)
PORT = 9508
SCRAPE_LOGIN = "Basic " + base64.b64encode(b"prometheus:password-of-tests").decode()

Json = Any

# The servers at the fixed addresses start on their first use, and serve all nodes of one check.
RESOURCES = contextlib.ExitStack()
atexit.register(RESOURCES.close)


class NodeWithConsole(NodeWithLogins):
    """A node that also has the metrics store and the console's port, on which grants apply."""

    PORT_NAMES = (*NodeWithLogins.PORT_NAMES, "prometheus", "https")  # type: ignore[assignment]
    SETTINGS = NodeWithLogins.SETTINGS + f"""
console = {{ listen = $https, certificate = "config/node.pem", key = "config/node.key" }}
metrics.listen = $prometheus
metrics.keep_hours = {KEEP_HOURS}
metrics.prometheus_directory = "prometheus"
"""

    def __init__(self, binary: str, data: str, settings: str = "") -> None:
        super().__init__(binary, data, settings, cwd=Path(data).parent)
        self.tokens: dict[str, str] = {}
        self.instances = start_instances()

    def token_of(self, user: str) -> str:
        if user not in self.tokens:
            self.tokens[user] = self.log_in(user, PASSWORDS.get(user, f"password-of-{user}")) or "rejected"
        return self.tokens[user]

    def request_as(self, user: str, method: str, path: str, body: Json = None) -> tuple[int, Json]:
        """Sends a request of the admin API to the console's port. Returns the status and the JSON body."""
        # The validity of the certificate would depend on the date.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE

        headers = {"authorization": f"Bearer {self.token_of(user)}", "content-type": "application/json"}
        with contextlib.closing(http.client.HTTPSConnection(self.address_of("https"), timeout=TIMEOUT_S, context=context)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, json.loads(response.read())


class Instance(http.server.ThreadingHTTPServer):
    """An application that responds with its own address, exports a metric, and receives notifications."""

    def __init__(self, host: str) -> None:
        super().__init__((host, PORT), InstanceHandler)
        self.host = host
        self.notifications: list[Json] = []

    def handle_error(self, *_: object) -> None:
        """Ignores the error, because a node or a proxy may be killed during a request."""


class InstanceHandler(http.server.BaseHTTPRequestHandler):
    server: Instance

    def do_GET(self) -> None:
        if self.path != "/internal/metrics":
            self.respond(200, self.server.host)
        elif self.headers["authorization"] == SCRAPE_LOGIN:
            self.respond(200, "shop_orders 17\nshop_secret 1\n")
        else:
            self.respond(401, "")

    def do_POST(self) -> None:
        self.server.notifications.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
        self.respond(200, "")

    def respond(self, status: int, body: str) -> None:
        self.send_response(status)
        self.send_header("content-type", "text/plain")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        pass


def sql(host: str, port: int, statements: str, password: str = "") -> str:
    """Returns the rows, or the error message."""
    command = ["mariadb", "--no-defaults", "-h", host, "-P", str(port), "-u", "root", f"--password={password}", "-N", "-e", statements]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
    return (result.stdout + result.stderr).strip()


@functools.cache
def reserve_addresses() -> None:
    """Waits while a concurrent check has the fixed addresses."""
    reservation = RESOURCES.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    eventually("the fixed addresses are free", lambda: reservation.bind((DATABASE_HOST, PORT)), lambda _: True,
               timeout_s=10 * TIMEOUT_S, ignore=(OSError,))


@functools.cache
def start_instances() -> dict[str, Instance]:
    reserve_addresses()
    instances = {host: RESOURCES.enter_context(Instance(host)) for host in INSTANCE_HOSTS}
    for instance in instances.values():
        threading.Thread(target=instance.serve_forever, args=(0.05,), daemon=True).start()
        RESOURCES.callback(instance.shutdown)
    return instances


@functools.cache
def start_database() -> None:
    reserve_addresses()
    data = RESOURCES.enter_context(tempfile.TemporaryDirectory())
    options = ["--no-defaults", f"--datadir={data}", f"--tmpdir={data}", f"--user={pwd.getpwuid(os.getuid()).pw_name}",
               "--innodb-log-file-size=4M", "--innodb-buffer-pool-size=16M"]
    subprocess.run(["mariadb-install-db", *options, "--auth-root-authentication-method=normal", "--skip-test-db"], check=True, capture_output=True)

    command = ["mariadbd", *options, f"--socket={data}/socket", f"--bind-address={DATABASE_HOST}", f"--port={PORT}"]
    RESOURCES.enter_context(Server("MariaDB", command, ready=lambda: sql(DATABASE_HOST, PORT, "SELECT 1") == "1"))


def create_empty_shards() -> None:
    start_database()
    for shard in ("bank_0", "bank_1"):
        tables = [f"CREATE TABLE {shard}.{table} (id INT PRIMARY KEY, owner INT)" for table in ("account", "payment")]
        error = sql(DATABASE_HOST, PORT, "; ".join([f"CREATE OR REPLACE DATABASE {shard}", *tables]))
        assert not error, error
