"""The systems that are compared. They have the same settings, names and access key."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import servers
from namespaces import ROUTER_IP
from nat_layout import BALANCER_IP, NatLayout
from testkit import eventually

DIWAN = "Diwan"
RELEASE_4 = "4.9.7"
RELEASE_5 = "5.5.0"
BROKER_NAME = "broker-a"
CLUSTER = "DefaultCluster"
ACCESS_KEY = servers.ADMIN

# Retries use the levels from the third on.
DELAY_LEVELS_S = [4, 5, *[2] * 15, 4]
_DELAY_LEVELS = " ".join(f"{seconds}s" for seconds in DELAY_LEVELS_S)
_FIRST_CHECK_MS = 5000
_CHECK_INTERVAL_MS = 2000

DIWAN_SETTINGS = f"""
mq.broker_name = "{BROKER_NAME}"
mq.disk_percent = 95
mq.delay_levels = "{_DELAY_LEVELS}"
mq.transaction_check_after_ms = {_FIRST_CHECK_MS}
mq.transaction_check_every_ms = {_CHECK_INTERVAL_MS}
"""
_ROCKETMQ_SETTINGS = {
    "messageDelayLevel": _DELAY_LEVELS,
    "transactionTimeOut": _FIRST_CHECK_MS,
    "transactionCheckInterval": _CHECK_INTERVAL_MS,
    "enablePropertyFilter": "true",
    "filterSupportRetry": "true",
}
_SERVERS = Path(__file__).parents[1] / "rocketmq-server/target"
_LIBRARIES = {RELEASE_4: _SERVERS / f"lib-{RELEASE_4}", RELEASE_5: _SERVERS / "lib"}


@dataclass
class System:
    name: str
    name_server: str
    secret: str
    # The addresses of the running brokers.
    brokers: set[str]
    # The addresses from which the connections of the applications arrive.
    client_ips: set[str]
    stopped_brokers: set[str] = field(default_factory=set)


@contextlib.contextmanager
def rocketmq(release: str, directory: Path, application_ips: set[str]) -> Iterator[System]:
    with servers.rocketmq(_LIBRARIES[release], directory / release, _ROCKETMQ_SETTINGS, ROUTER_IP) as deployment:
        # The first message has the position 0, which otherwise means that a field is not set.
        with contextlib.closing(deployment.connect()) as connection:
            connection.send(CLUSTER, "first")
        yield System(release, deployment.name_server, servers.SECRET, set(deployment.brokers().values()), application_ips)


def diwan(layout: NatLayout) -> System:
    """Creates the access key in a running cluster."""
    secret = layout.query("mq", "key", "put", ACCESS_KEY, "admin")["secret"]
    deployment = servers.Deployment(f"{BALANCER_IP}:9876", BROKER_NAME)
    brokers = eventually("the name server lists all nodes", deployment.brokers, lambda found: len(found) == len(layout.nodes), ignore=(OSError,))
    return System(DIWAN, deployment.name_server, secret, set(brokers.values()), {BALANCER_IP})


def stop_first_node(layout: NatLayout, system: System) -> None:
    """Returns when the routes of the other nodes name a running master."""
    node = layout.nodes[0]
    address = f"{BALANCER_IP}:{node.published_port(10911)}"
    node.stop()
    system.brokers.remove(address)
    system.stopped_brokers.add(address)

    deployment = servers.Deployment(system.name_server, BROKER_NAME)

    def has_master() -> bool:
        return all(deployment.brokers().get("0") in system.brokers for _ in layout.nodes)

    eventually("the routes name a running master", has_master, ignore=(OSError,))
