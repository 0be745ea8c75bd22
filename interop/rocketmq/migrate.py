#!/usr/bin/env python3
"""Runs `diwan migrate rocketmq` against a real RocketMQ: the copy, the join, the status until it is drained, and the way back.

Usage: migrate.py DIWAN LIBRARIES
LIBRARIES is a directory with the jars of a RocketMQ server. The expected results are the same for each release.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))
from remoting import ONE_WAY_FLAG, PRODUCER_GROUP, TRANSACTION_COMMIT, Code
from servers import ADMIN, APPLICATION, SECRET, Deployment, diwan_node, has_acl_2, read_json, rocketmq
from testkit import eventually, eventually_equal

OLD_SETTINGS = {
    "fileReservedTime": 720,
    "autoCreateTopicEnable": "false",
    "transactionCheckMax": 1_000,
    "transactionCheckInterval": 1_000,
    # A check stores the half message again. The test commits it before that.
    "transactionTimeOut": 600_000,
}
EXPECTED_FINDINGS = """\
topic orders: created
group billing: created
group retired: created
subscription billing/orders: created
setting autoCreateTopicEnable: left out: false; the target has true; set mq.create_topics = false
setting fileReservedTime: left out: 720 for dead letters and new topics; the target has 72; set mq.keep_hours = 720
setting transactionCheckInterval: left out: 1000; the target has 30000; set mq.transaction_check_every_ms = 1000
setting transactionCheckMax: left out: 1000; the target has 15
setting transactionTimeOut: left out: 600000; the target has 6000; set mq.transaction_check_after_ms = 600000
Made 6 changes. The target has everything that was not left out.
""".splitlines()


class Migration(NamedTuple):
    binary: Path
    secret_file: Path
    source: Deployment
    target: Deployment

    def run(self, *options: object, exit_codes: tuple[int, ...] = (0,)) -> str:
        command = [self.binary, "migrate", "rocketmq", *options]
        for side, deployment in (("from", self.source), ("to", self.target)):
            command += [f"--{side}", deployment.name_server, f"--{side}-key", ADMIN, f"--{side}-secret-file", self.secret_file]

        result = subprocess.run(list(map(str, command)), capture_output=True, text=True)
        assert result.returncode in exit_codes and result.stdout, result
        return result.stdout

    def status(self, *options: str) -> dict[str, Any]:
        status = json.loads(self.run("--status", "--json", *options, exit_codes=(0, 1)))
        return {name: status[name] for name in ("backlog", "timers", "retries", "half_messages", "writable", "drained") if status[name]}


def check_copy(migration: Migration, acl_options: list[object], users_file: Path) -> None:
    old = migration.source.connect()
    old.put_topic("orders")
    for group in ("billing", "retired", "deleted"):
        old.put_group(group)
        old.commit(group, "orders", 0)
    # RocketMQ 4 ignores cleanOffset and keeps the offsets. Without the field, 5.5.0 still lists the group afterwards.
    old.require(Code.DELETE_GROUP, groupName="deleted", cleanOffset="true")
    old.join("billing", "orders")

    options = [*acl_options, "--users-file", users_file]
    preview = migration.run(*options, "--dry-run")
    assert "retired/orders: warning" in preview and "billing/orders: warning" not in preview, preview

    options += ["--abandoned", "retired"]
    output = migration.run(*options)
    assert [line for line in output.splitlines() if not line.startswith("access key")] == EXPECTED_FINDINGS, output
    assert f"{APPLICATION} {SECRET} consume:own-topic group:own-group" in users_file.read_text()
    assert "Made 0 changes" in migration.run(*options)

    topics = read_json(migration.target.connect().require(Code.ALL_TOPICS).body)["topicConfigTable"]
    assert topics["orders"]["attributes"]["reserve.time"] == "720", topics["orders"]


def check_join(migration: Migration) -> None:
    names = migration.source.connect_to_name_server()

    def brokers() -> set[str]:
        return {queues["brokerName"] for queues in read_json(names.require(Code.ROUTE, topic="orders").body)["queueDatas"]}

    eventually_equal("the old name server routes to both sides", brokers, {"broker-a", "diwan"})


def check_status(migration: Migration) -> None:
    old = migration.source.connect()
    plain = old.send("orders", "plain")
    half = old.send("orders", "half", TRAN_MSG="true", PGROUP=PRODUCER_GROUP)
    old.require(Code.SEND_BACK, group="billing", originTopic="orders", offset=plain.position(), delayLevel=3, maxReconsumeTimes=16)
    eventually_equal("pending messages", migration.status, {"backlog": 2, "timers": 1, "half_messages": 1, "writable": True})

    old.require(Code.UPDATE_BROKER_CONFIG, b"brokerPermission=4")
    transaction = {"commitLogOffset": half.position(), "tranStateTableOffset": half.fields["queueOffset"], "msgId": half.fields["msgId"]}
    old.start(Code.END_TRANSACTION, b"", ONE_WAY_FLAG, producerGroup=PRODUCER_GROUP, commitOrRollback=TRANSACTION_COMMIT, **transaction)
    eventually_equal("the commit and the retry arrive", migration.status, {"backlog": 4, "retries": 1})

    old.commit("billing", "orders", 2)
    old.commit("billing", "%RETRY%billing", 1)
    eventually_equal("only the abandoned group has a backlog", migration.status, {"backlog": 2})
    eventually_equal("the broker is drained", lambda: migration.status("--abandoned", "retired/orders"), {"drained": True})


def check_way_back(migration: Migration) -> None:
    new = migration.source.connect()
    new.put_topic("invoices", attributes="+message.type=FIFO,+reserve.time=1000")
    new.put_group("archive")
    new.commit("archive", "invoices", 0)

    output = migration.run()
    for line in ("topic invoices: created", "topic invoices: left out: the attribute reserve.time=1000", "subscription archive/invoices: created"):
        assert line in output, output


def main(binary: Path, libraries: Path, directory: Path) -> None:
    secret_file = directory / "secret"
    secret_file.write_text(SECRET)
    acl_options: list[object] = [] if has_acl_2(libraries) else ["--acl-file", directory / "old/conf/plain_acl.yml"]

    with rocketmq(libraries, directory / "old", OLD_SETTINGS) as old:
        node, new = diwan_node(binary, directory / "new", f'register_with = ["{old.name_server}"]')
        with node:
            eventually("Diwan registers", lambda: "0" in Deployment(old.name_server, new.broker_name).brokers())
            migration = Migration(binary, secret_file, old, new)
            check_copy(migration, acl_options, directory / "users")
            check_join(migration)
            check_status(migration)
            check_way_back(Migration(binary, secret_file, new, old))
    print("copied, joined, drained and copied back")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), Path(temporary))
