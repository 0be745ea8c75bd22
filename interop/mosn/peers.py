"""Helpers for the scripts that test the network proxy with third-party peers."""
import http.client
import json
import os
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))
from testkit import Server, free_port, print_logs

WORK = tempfile.TemporaryDirectory()
failures = []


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
        self.process = Server(f"proxy {self.port}", [os.environ["DIWAN"], "mesh", "--config", self.save()], [self.port]).start()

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


def token_filter(*private, public=()):
    """Returns a `jwt_authn` filter that requires a token for the `private` matches, except for the `public` ones."""
    provider = {"local_jwks": {"inline_string": json.dumps({"keys": [{"kty": "oct", "k": "c2VjcmV0" * 6}]})}}
    rules = [{"match": match} for match in public] + [{"match": match, "requires": {"provider_name": "p"}} for match in private]
    return {"type": "jwt_authn", "config": {"providers": {"p": provider}, "rules": rules}}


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
    if failures:
        print_logs()
    sys.exit(1 if failures else 0)
