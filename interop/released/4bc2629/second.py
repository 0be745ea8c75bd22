"""What the checks of the second release share, on top of ../65a1255/released.py: a node with the new roles on free ports, a small client of
RocketMQ's first protocol, and the comparison of answers."""
import base64
import hashlib
import hmac
import http.client
import json
import os
import socket
import struct
import subprocess
import sys
import time
from urllib.parse import urlencode

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(1, os.path.join(os.path.dirname(HERE), "65a1255"))
import released
from released import free

NEW_PORTS = ("apollo", "job", "tokens", "sentinel", "names", "broker", "mq_grpc", "otlp_grpc", "otlp", "zipkin", "jaeger", "lookout", "probe")
# A hundred years: nothing in data.tar.gz is to expire, whenever it is opened.
HOURS = 876_000
# 2090-01-01T00:00:00Z, for what has to wait.
FAR_MS = 3_786_912_000_000
JOB_TOKEN = "token-of-tests"
PASSWORDS = {"root": "password-of-root", "olga": "password-of-olga", "vera": "password-of-vera", "app": "password-of-app"}
FAILED_TRACE, GOOD_TRACE, LATE_TRACE = "a1" * 16, "b2" * 16, "c3" * 16


def is_free(port):
    with socket.socket() as one:
        try:
            one.bind(("127.0.0.1", port))
        except (OSError, OverflowError):
            return False
    return True


class Node(released.Node):
    """With all roles, and a login wherever a new one has any."""

    def __init__(self, binary, data, more=""):
        while True:
            *ports, nacos = free(len(NEW_PORTS) + 1)
            # Nacos' clients find the port for gRPC 1000 above that for HTTP.
            new = {**dict(zip(NEW_PORTS, ports, strict=True)), "nacos": nacos, "nacos_grpc": nacos + 1000}
            at = {name: f'"127.0.0.1:{port}"' for name, port in new.items()}
            super().__init__(binary, data, f"""saga = {{ listen = SAGA }}
archive = {{ keep_hours = {HOURS} }}
wal = {{ segment_bytes = 16777216 }}
probe = {{ listen = {at["probe"]} }}
config = {{ nacos = {at["nacos"]}, apollo = {at["apollo"]}, login = true }}
job = {{ listen = {at["job"]}, access_token = "{JOB_TOKEN}", login = true }}
quota = {{ listen = {at["tokens"]}, commands = {at["sentinel"]} }}
{more}
[mq]
name_server = {at["names"]}
broker = {at["broker"]}
grpc = {at["mq_grpc"]}
advertise = "127.0.0.1:10911"
login = true
keep_hours = {HOURS}
keep_unread = true
disk_percent = 100
reserve_mb = 1
[observe]
otlp_grpc = {at["otlp_grpc"]}
otlp_http = {at["otlp"]}
zipkin = {at["zipkin"]}
jaeger = {at["jaeger"]}
lookout = {at["lookout"]}
keep_hours = {HOURS}
""")
            all_ports = {**self.ports, **new}
            if len(set(all_ports.values())) == len(all_ports) and is_free(nacos + 1000):
                self.ports, self.token = all_ports, None
                return

    def ask(self, port, method, path, body=None, kind=None, headers=None):
        """Status, and JSON or text. At the ports that want a login it is that of `root`, unless `headers` are given."""
        if headers is None:
            headers = {"job": {"xxl-job-access-token": JOB_TOKEN}, "lookout": {"app": "shop"}}.get(port, {})
            if port == "nacos":
                self.token = self.token or self.log_in("root")
                headers = {"accessToken": self.token or ""}
        if isinstance(body, (dict, list)):
            body = json.dumps(body)
        if body is not None:
            headers = {"content-type": kind or ("application/json" if body[:1] in "{[" else "application/x-www-form-urlencoded"), **headers}
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[port], timeout=40)
        connection.request(method, path, body and body.encode(), headers)
        answer = connection.getresponse()
        text = answer.read().decode(errors="replace")
        connection.close()
        try:
            return answer.status, json.loads(text)
        except ValueError:
            return answer.status, text

    def log_in(self, name, password=None):
        """A token, or None."""
        form = urlencode({"username": name, "password": password or PASSWORDS[name]})
        status, said = self.ask("nacos", "POST", "/nacos/v1/auth/login", form, headers={})
        return said["accessToken"] if status == 200 else None


def unpack(root):
    """Gives the keys and ids that data-make has drawn."""
    subprocess.run(["tar", "-xzf", f"{HERE}/data.tar.gz", "-C", root], check=True)
    return json.load(open(f"{root}/made.json"))


def signature(secret, content):
    return base64.b64encode(hmac.new(secret.encode(), content, hashlib.sha1).digest()).decode()


def signed_for_apollo(application, secret, path):
    now = str(int(time.time() * 1000))
    return {"Timestamp": now, "Authorization": f"Apollo {application}:{signature(secret, f'{now}{chr(10)}{path}'.encode())}"}


def rocketmq(node, key, code, body=b"", **fields):
    """One request with a JSON header, signed with `key`, a name and its secret. Code, fields and body of the answer."""
    fields = {name: str(value) for name, value in {**fields, "AccessKey": key[0]}.items()}
    fields["Signature"] = signature(key[1], "".join(fields[name] for name in sorted(fields)).encode() + body)
    head = json.dumps({"code": code, "language": "JAVA", "version": 413, "opaque": 1, "flag": 0, "extFields": fields}).encode()
    with socket.create_connection(("127.0.0.1", node.ports["broker"]), 30) as one, one.makefile("rb") as answers:
        one.sendall(struct.pack(">II", 4 + len(head) + len(body), len(head)) + head + body)
        while True:
            length, size = struct.unpack(">II", answers.read(8))
            frame, size = answers.read(length - 4), size & 0xFFFFFF
            head = json.loads(frame[:size])
            if head["flag"] & 1:
                return head["code"], head.get("extFields") or {}, frame[size:]


def send(node, key, topic, queue, text, **properties):
    properties = "".join(f"{name}\x01{value}\x02" for name, value in properties.items())
    return rocketmq(node, key, 10, text.encode(), producerGroup="shop", topic=topic, queueId=queue, sysFlag=0, flag=0,
                    bornTimestamp=1_700_000_000_000, properties=properties)


def again(ask, right, seconds=20):
    """The first answer that is right, or the last one."""
    end = time.monotonic() + seconds
    while not right(said := ask()) and time.monotonic() < end:
        time.sleep(0.1)
    return said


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
