"""Helpers for the scripts that test the network proxy with third-party peers."""
import atexit
import http.client
import json
import os
import socket
import subprocess
import sys
import tempfile
import time

WORK = tempfile.TemporaryDirectory()
failures = []


def free_port():
    """Returns an unused port. It is below the ephemeral range, so no outgoing connection takes it."""
    free_port.last = getattr(free_port, "last", 22100) + 1
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", free_port.last))
        except OSError:
            return free_port()
    return free_port.last


def wait_until(condition, what):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def start(command, port):
    with open(f"{WORK.name}/{port}.log", "wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    atexit.register(process.kill)
    wait_until(lambda: process.poll() is not None or listens(port), f"port {port}")
    assert process.poll() is None, log_of(port)
    return process


def log_of(port):
    with open(f"{WORK.name}/{port}.log", errors="replace") as log:
        return log.read()


class Proxy:
    """`diwan mesh` with one listener, and one host in each cluster. Requests go to the cluster `app`."""

    def __init__(self, clusters, filters=(), routes=None, protocol="Auto", upstream="Auto", workers=1):
        self.port, self.admin = free_port(), free_port()
        network = {"type": "proxy", "config": {"downstream_protocol": protocol, "upstream_protocol": upstream, "router_config_name": "r"}}
        self.listener = {
            "address": f"127.0.0.1:{self.port}", "bind_port": True, "filter_chains": [{"filters": [network]}], "stream_filters": list(filters),
        }
        hosts = [{"domains": ["*"], "routers": routes or [{"route": {"cluster_name": "app"}}]}]
        self.config = {
            "servers": [{"processor": workers, "routers": [{"router_config_name": "r", "virtual_hosts": hosts}], "listeners": [self.listener]}],
            "cluster_manager": {"clusters": [{"name": name, "hosts": [{"address": f"127.0.0.1:{port}"}]} for name, port in clusters.items()]},
            "admin": {"address": {"socket_address": {"port_value": self.admin}}},
        }
        self.process = start([os.environ["DIWAN"], "mesh", "--config", self.save()], self.port)

    def save(self):
        path = f"{WORK.name}/{self.port}.json"
        with open(path, "w") as file:
            json.dump(self.config, file)
        return path

    def reload(self):
        self.save()
        return request(self.admin, "POST", "/api/v1/reload")

    def metric(self, name):
        lines = request(self.admin, "GET", "/metrics")[2].decode().splitlines()
        return next((float(line.split()[-1]) for line in lines if line.startswith(name)), 0)

    def memory_mb(self):
        with open(f"/proc/{self.process.pid}/status") as status:
            return next(int(line.split()[1]) for line in status if line.startswith("RssAnon")) / 1024


def request(port, method, target, body=None, headers=None):
    """Returns the status, the headers and the body of a response."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request(method, target, body, headers or {})
    response = connection.getresponse()
    return response.status, response.headers, response.read()


def expect(name, actual, expected):
    if actual == expected:
        print("ok", name, flush=True)
    else:
        failures.append(name)
        print(f"WRONG {name}: {actual!r:.600}, expected {expected!r:.600}", flush=True)


def finish():
    sys.exit(1 if failures else 0)
