"""The cost of authentication."""

from functools import partial

from runner.benchmark import Benchmark, Run
from runner.processes import options
from runner.results import Figures
from testkit import Node, http_request

from .config import OWN_PORT, measure_calls
from .mq import parse_sends, send

METHOD = """The generators send the same credentials and signatures to a node without logins and to a node with logins, so the difference
is the server's work alone. RocketMQ's signature covers the body, so its cost grows with the size of the message."""

PASSWORD = "benchmark"
SENDS = {
    "RocketMQ send of 128 B": options(batch=1, in_flight=64),
    "RocketMQ send of 1 KiB": options(batch=1, in_flight=64, bytes=1024),
    "RocketMQ batches of 64 messages of 128 B": [],
}


def create_credentials(node: Node) -> tuple[str, str]:
    """Returns a token for Nacos' clients, and the secret of an access key."""
    node.call("PUT", "/config/v1/users/load", {"password": PASSWORD})
    node.call("PUT", "/config/v1/users/load/grants/public/*", {"write": True})
    secret = node.call("PUT", "/config/v1/message-keys/load", {"may": ["admin"]})["secret"]
    token = http_request("127.0.0.1:8848", "POST", f"/nacos/v1/auth/login?username=load&password={PASSWORD}")[1]["accessToken"]
    return token, secret


def measure_requests(run: Run, login: str) -> Figures:
    with run.scope():
        node = run.start_node(["config", "mq"], f"config.login = {login}\nmq.login = {login}")
        token, secret = create_credentials(node)

        figures = measure_calls(run, OWN_PORT, node.pid, "Nacos query of 1 KiB", *options(query_seconds=run.seconds), f"--token={token}")
        for case, shape in SENDS.items():
            figures |= parse_sends(send(run, node, f"--secret={secret}", *shape), case)
        return figures


def measure(run: Run) -> None:
    run.compare("Requests", {"Without logins": partial(measure_requests, run, "false"), "With logins": partial(measure_requests, run, "true")})


BENCHMARK = Benchmark(METHOD, measure, ["diwan", "configload", "mqload"])
