"""The parts that all release checks share: arguments, nodes, archives and the comparison of responses.

Importing this module also makes `testkit` importable."""
import argparse
import base64
import hashlib
import hmac
import importlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path
from string import Template
from urllib.parse import urlencode

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))
import testkit

RELEASES = Path(__file__).resolve().parent
# The name of the node that wrote the archives. The nodes of the checks listen elsewhere.
NODE_NAME = "127.0.0.1:8701"
# A hundred years, so that nothing in an archive expires.
KEEP_HOURS = 876_000
# 2090-01-01T00:00:00Z, for timers that must not fire.
FAR_MS = 3_786_912_000_000
JOB_TOKEN = "token-of-tests"
PASSWORDS = {"root": "password-of-root", "olga": "password-of-olga", "vera": "password-of-vera", "app": "password-of-app"}


class Release:
    """The directory of a release."""

    def __init__(self, name):
        self.name = name
        self.directory = RELEASES / name
        if not (self.directory / "cli.txt").exists():
            raise argparse.ArgumentTypeError(f"{name} is not a recorded release")

    def module(self, name):
        # The modules of a release may import the files next to them.
        sys.path.append(str(self.directory))
        return importlib.import_module(f"{self.name}.{name}")

    def require_own_binary(self, binary):
        """Exits unless `binary` was built from this release. A record of another version would hide its changes."""
        version = subprocess.check_output([binary, "--version"], text=True).strip()
        if self.name[:7] not in version:
            sys.exit(f"only the binary of {self.name} may write its records, but this is {version}")

    def unpack(self, root):
        """Extracts data.tar.gz, and returns the keys and IDs that data-make generated."""
        subprocess.run(["tar", "-xzf", self.directory / "data.tar.gz", "-C", root], check=True)
        made = Path(root, "made.json")
        return json.loads(made.read_text()) if made.exists() else {}


def parse_arguments(description):
    """Returns the release, the binary, and whether the check writes its record first."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("release", type=Release)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--record", action="store_true", help="write the record of a new release")
    arguments = parser.parse_args()

    if arguments.record:
        arguments.release.require_own_binary(arguments.binary)
    return arguments.release, arguments.binary, arguments.record


def finish(failures, summary):
    print(*failures, summary, sep="\n")
    sys.exit(bool(failures))


class Node(testkit.Node):
    """A node with the settings of the first release. In `settings`, `$NAME` is the address of the port NAME."""

    PORT_NAMES = ("node", "admin", "registry", "session", "meta", "mosn", "tx", "console", "saga")
    SETTINGS = """
listen = $node
registry = { listen = $registry, session_http = $session, meta_http = $meta, mosn = $mosn }
tx = { listen = $tx, advertise = "127.0.0.1:8091", http = $console }
saga.listen = $saga
"""

    def __init__(self, binary, data, settings="", **options):
        self.ports = self.allocate_ports()
        addresses = {name: f'"{self.address_of(name)}"' for name in self.ports}
        settings = Template(self.SETTINGS + settings).substitute(addresses)
        admin = self.address_of("admin")
        super().__init__(binary, Path(data).parent, settings, address=NODE_NAME, admin=admin, data=data, ports=self.ports.values(), **options)

    def allocate_ports(self):
        return {name: testkit.free_port() for name in self.PORT_NAMES}

    def address_of(self, port):
        return f"127.0.0.1:{self.ports[port]}"

    def credentials(self, port):
        """Returns the headers of a request that specifies none."""
        return {}

    def ask(self, port, method, path, body=None, kind=None, headers=None):
        """Sends a request to a named port. Returns the status, and the body as JSON or text."""
        if headers is None:
            headers = self.credentials(port)
        if isinstance(body, (dict, list)):
            body = json.dumps(body)
        if body is not None:
            headers = {"content-type": kind or ("application/json" if body[:1] in "{[" else "application/x-www-form-urlencoded"), **headers}

        return testkit.http_request(self.address_of(port), method, path, body, headers)

    def run(self, *arguments, stdin=""):
        """Returns the output of `diwan ARGUMENTS --json`."""
        command = [self.binary, *arguments, "--admin", self.admin, "--json"]
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=testkit.TIMEOUT_S)
        if result.returncode:
            raise ChildProcessError(f"diwan {' '.join(arguments)}: exit code {result.returncode}: {result.stderr.strip()}")
        return json.loads(result.stdout)


class NodeWithLogins(Node):
    """A node that also has the roles of the second release, with their logins. Requests are sent as `root`."""

    PORT_NAMES = (
        *Node.PORT_NAMES,
        "apollo", "job", "tokens", "sentinel", "names", "broker", "mq_grpc", "otlp_grpc", "otlp", "zipkin", "jaeger", "lookout", "probe",
    )
    SETTINGS = Node.SETTINGS + f"""
archive.keep_hours = {KEEP_HOURS}
wal.segment_bytes = 16777216
probe.listen = $probe
config = {{ nacos = $nacos, apollo = $apollo, login = true }}
job = {{ listen = $job, access_token = "{JOB_TOKEN}", login = true }}
quota = {{ listen = $tokens, commands = $sentinel }}
mq.name_server = $names
mq.broker = $broker
mq.grpc = $mq_grpc
mq.advertise = "127.0.0.1:10911"
mq.login = true
mq.keep_hours = {KEEP_HOURS}
mq.keep_unread = true
mq.disk_percent = 100
mq.reserve_mb = 1
observe = {{ otlp_grpc = $otlp_grpc, otlp_http = $otlp, zipkin = $zipkin, jaeger = $jaeger, lookout = $lookout, keep_hours = {KEEP_HOURS} }}
"""
    token = None

    def allocate_ports(self):
        # Nacos' clients expect the gRPC port 1000 above the HTTP port.
        nacos = testkit.free_port(1000)
        return {**super().allocate_ports(), "nacos": nacos, "nacos_grpc": nacos + 1000}

    def credentials(self, port):
        if port == "nacos":
            self.token = self.token or self.log_in("root")
            return {"accessToken": self.token or ""}
        return {"job": {"xxl-job-access-token": JOB_TOKEN}, "lookout": {"app": "shop"}}.get(port, {})

    def log_in(self, name, password=None):
        """Returns a token, or None if the login is rejected."""
        form = urlencode({"username": name, "password": password or PASSWORDS[name]})
        status, response = self.ask("nacos", "POST", "/nacos/v1/auth/login", form, headers={})
        return response["accessToken"] if status == 200 else None


def signature(secret, content):
    return base64.b64encode(hmac.new(secret.encode(), content, hashlib.sha1).digest()).decode()


def signed_for_apollo(application, secret, path):
    now = str(int(time.time() * 1000))
    return {"Timestamp": now, "Authorization": f"Apollo {application}:{signature(secret, f'{now}{chr(10)}{path}'.encode())}"}


def differences(expected, got, place=""):
    """More keys than expected are fine."""
    if isinstance(expected, dict) and isinstance(got, dict):
        for key, value in expected.items():
            if key not in got:
                yield f"{place}: {key} is missing"
            else:
                yield from differences(value, got[key], f"{place}.{key}")
    elif isinstance(expected, list) and isinstance(got, list) and len(expected) == len(got):
        for number, pair in enumerate(zip(expected, got, strict=True)):
            yield from differences(*pair, f"{place}[{number}]")
    elif expected != got:
        yield f"{place}: {json.dumps(expected, ensure_ascii=False)[:300]} has become {json.dumps(got, ensure_ascii=False)[:300]}"
