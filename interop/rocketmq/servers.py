"""Starts RocketMQ or Diwan with the same two accounts: an administrator, and an application with one topic and group."""

import contextlib
import json
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from remoting import Code, Connection
from testkit import LOOPBACK, Node, Server, eventually, free_port

ADMIN = "administrator"
APPLICATION = "application"
SECRET = "a-test-secret"
OWN_TOPIC = "own-topic"
OWN_GROUP = "own-group"
START_TIMEOUT_S = 300

# Release 4.4 ignores the default permissions, even of an administrator, so the names that migrate.py uses are listed.
ACL_FILE = f"""accounts:
- accessKey: {ADMIN}
  secretKey: {SECRET}
  admin: true
  defaultTopicPerm: PUB|SUB
  defaultGroupPerm: PUB|SUB
  topicPerms: ["orders=PUB|SUB", "invoices=PUB|SUB"]
  groupPerms: ["billing=SUB", "retired=SUB", "deleted=SUB", "archive=SUB"]
- accessKey: {APPLICATION}
  secretKey: {SECRET}
  defaultTopicPerm: DENY
  defaultGroupPerm: DENY
  topicPerms: ["{OWN_TOPIC}=PUB|SUB"]
  groupPerms: ["{OWN_GROUP}=SUB"]
"""
ACL_2_SETTINGS = {
    "authenticationEnabled": "true",
    "authenticationMetadataProvider": "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider",
    "authorizationEnabled": "true",
    "authorizationMetadataProvider": "org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider",
    "initAuthenticationUser": json.dumps({"username": ADMIN, "password": SECRET}),
    "innerClientAuthenticationCredentials": json.dumps({"accessKey": ADMIN, "secretKey": SECRET}),
}
# Small files, and no rejection of requests on a slow host. Release 4.4 spells two of the names differently.
TEST_SETTINGS = {
    "mappedFileSizeCommitLog": 64 << 20,
    "mapedFileSizeCommitLog": 64 << 20,
    "mappedFileSizeConsumeQueue": 600_000,
    "mapedFileSizeConsumeQueue": 600_000,
    "mappedFileSizeTimerLog": 10 << 20,
    "maxIndexNum": 400_000,
    "maxHashSlotNum": 100_000,
    "diskMaxUsedSpaceRatio": 95,
    "brokerFastFailureEnable": "false",
    "osPageCacheBusyTimeOutMills": 20_000,
}


class Deployment(NamedTuple):
    name_server: str
    broker_name: str

    def brokers(self) -> dict[str, str]:
        """Returns the addresses of the broker group by broker ID."""
        table = read_json(Connection(self.name_server).require(Code.CLUSTER_INFO).body)["brokerAddrTable"]
        return table.get(self.broker_name, {}).get("brokerAddrs", {})

    def connect(self, key: str = ADMIN) -> Connection:
        return Connection(self.brokers()["0"], key, SECRET)

    def connect_to_name_server(self) -> Connection:
        return Connection(self.name_server, ADMIN, SECRET)


def read_json(body: bytes) -> Any:
    # RocketMQ writes numeric keys without quotes.
    return json.loads(re.sub(rb"([{,])(\d+):", rb'\1"\2":', body))


def has_acl_2(libraries: Path) -> bool:
    return any(libraries.glob("rocketmq-auth-*.jar"))


@contextlib.contextmanager
def rocketmq(libraries: Path, home: Path, settings: Mapping[str, object], ip: str = LOOPBACK) -> Iterator[Deployment]:
    """Runs the name server and the broker whose jars are in `libraries`. They advertise the address `ip`."""
    if _has_outside_route():
        raise RuntimeError("RocketMQ listens on all interfaces: run this script in a network namespace without outside access")

    names_port = free_port()
    deployment = Deployment(f"{ip}:{names_port}", "broker-a")
    identity = {"namesrvAddr": deployment.name_server, "brokerName": deployment.broker_name, "brokerIP1": ip, "brokerIP2": ip}
    acl = ACL_2_SETTINGS if has_acl_2(libraries) else {"aclEnable": "true"}
    # The broker also listens on two ports next to its own.
    broker_settings = {**identity, **TEST_SETTINGS, **acl, **settings, "listenPort": free_port(-2, 1)}

    (home / "conf").mkdir(parents=True)
    (home / "conf/plain_acl.yml").write_text(ACL_FILE)
    with _start_jvm(libraries, home, "namesrv", {"listenPort": names_port}), _start_jvm(libraries, home, "broker", broker_settings):
        eventually("the broker registers", deployment.brokers)
        if has_acl_2(libraries):
            _create_application(deployment.connect())
        yield deployment


def _has_outside_route() -> bool:
    """Ignores blackholes, whose interface is `*`, and the links to the hosts of namespaces.py."""
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    return any(not re.fullmatch(r"lo|\*|host\d+", route.split()[0]) for route in routes)


def _start_jvm(libraries: Path, home: Path, role: str, settings: Mapping[str, object]) -> Server:
    config = home / f"conf/{role}.conf"
    config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    (home / f"conf/logback_{role}.xml").write_text('<configuration><root level="OFF"/></configuration>')

    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", f"-Duser.home={home}", f"-Drocketmq.home.dir={home}"]
    options += [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.lang", "java.nio", "sun.nio.ch", "jdk.internal.ref")]
    command = ["java", *options, "-cp", libraries / "*", f"org.apache.rocketmq.{role}.{role.title()}Startup", "-c", config]
    server: Server = Server(role, command, ready=lambda: "boot success" in server.log())
    return server.start(START_TIMEOUT_S)


def _create_application(admin: Connection) -> None:
    admin.require(Code.CREATE_USER, {"username": APPLICATION, "password": SECRET, "userType": "Normal"}, username=APPLICATION)

    subject = f"User:{APPLICATION}"
    resources = (f"Topic:{OWN_TOPIC}", f"Group:{OWN_GROUP}")
    entries = [{"resource": name, "actions": ["Pub", "Sub", "Get"], "decision": "Allow"} for name in resources]
    admin.require(Code.CREATE_ACL, {"subject": subject, "policies": [{"entries": entries}]}, subject=subject)


def diwan_node(binary: Path, directory: Path, settings: str) -> tuple[Node, Deployment]:
    """Returns a node that has not been started. `settings` continues its `[mq]` table."""
    addresses = {name: f"{LOOPBACK}:{free_port()}" for name in ("name_server", "broker", "grpc")}
    users = directory / "users"
    table = "".join(f'{name} = "{value}"\n' for name, value in {**addresses, "users_file": users}.items())
    node = Node(binary, directory, f"[mq]\ndisk_percent = 95\n{table}{settings}", roles=["mq"])

    users.write_text(f"{ADMIN} {SECRET} admin\n{APPLICATION} {SECRET} send:{OWN_TOPIC} consume:{OWN_TOPIC} group:{OWN_GROUP}\n")
    os.chmod(users, 0o600)
    return node, Deployment(addresses["name_server"], "diwan")
