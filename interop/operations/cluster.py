"""The nodes of a run, their settings, and the members that the operator intends the cluster to have."""

import secrets
import time
from pathlib import Path

from namespaces import SUBNET
from testkit import TIMEOUT_SCALE

from .clients.nacos import PASSWORD, USER, NacosClient
from .clients.rocketmq import AccessKey, RocketMqClient
from .history import History, log, now_s
from .invariants import Invariant, expect_empty, expect_success
from .node import Node

MEMBERS_MIN = 3
ZONES = ("zone-a", "zone-b", "zone-c")
TIER_PREFIX = "production"
JOB_TOKEN = "the-token-of-the-executors"
SETTINGS: dict[str, object] = {
    "security.strict": True,
    "security.allow": [SUBNET],
    "raft.election_timeout_ms": int(1500 * TIMEOUT_SCALE),
    # With these values, segments are sealed and new members need snapshots even in a short run.
    "wal.segment_bytes": 16 << 20,
    "raft.snapshot_keep_entries": 10,
    "mq.keep_hours": 90 * 24,
    "job.access_token": JOB_TOKEN,
    "job.token_manages_jobs": True,
    "tx.register": True,
}


def create_token_file() -> str:
    """Writes a new cluster token, and returns the path of its file."""
    path = Path(f"token-{secrets.token_hex(4)}").absolute()
    path.touch(0o600)
    path.write_text(secrets.token_hex(32))
    return str(path)


class Cluster:
    def __init__(self, binary: str, settings: dict[str, object]) -> None:
        self.binary = binary
        self.settings = SETTINGS | settings | {"cluster.token_file": create_token_file()}
        self.history = History()
        self.nodes: list[Node] = []
        self.members: list[Node] = []
        # Standbys exist only during an action.
        self.standbys: list[Node] = []
        # Former members whose addresses the clients still use.
        self.outsiders: list[Node] = []
        # Nodes that were restored from a backup only to be read.
        self.copy_addresses: set[str] = set()
        # True from the start on the last release until the end of the upgrade.
        self.is_upgrading = False
        # The amounts by which all clocks were advanced, by the time in the history.
        self.clock_jumps_s: dict[float, int] = {}

        # The token of the executor and of the scripts. It differs from the nodes' setting during a rotation.
        self.job_token = JOB_TOKEN
        self.nacos = NacosClient()

    def bootstrap(self) -> None:
        self.start_members(MEMBERS_MIN)

        self.create(f"/config/v1/users/{USER}", {"password": PASSWORD, "role": "operator"})
        self.access_key = self.create_access_key(self.members[0])
        self.rocketmq = RocketMqClient(lambda: self.access_key)
        expect_success(Invariant.AVAILABILITY, "the login succeeds", lambda: self.nacos.log_in(self.members[0].ip))

    def start_members(self, count: int) -> None:
        for _ in range(count):
            self.members.append(self.create_node({"raft.begin_with_all": True}))
        for node in self.members:
            node.settings["peers"] = [member.address for member in self.members]
            node.spawn()

        for node in self.members:
            node.expect_ready()
        self.groups: list[str] = [row["group"] for row in self.members[0].get("/cluster")["groups"]]

    def create(self, path: str, definition: object, node: Node | None = None) -> dict[str, str]:
        """Creates an object through the admin API of a node, or of the first member."""
        return expect_success(Invariant.AVAILABILITY, f"{path} is created", lambda: (node or self.members[0]).call("PUT", path, definition))

    def create_access_key(self, node: Node) -> AccessKey:
        name = f"app-{secrets.token_hex(4)}"
        response = self.create(f"/config/v1/message-keys/{name}", {"may": ["send:*", "consume:*", "group:*"]}, node)
        return AccessKey(name, response["secret"])

    def create_node(self, settings: dict[str, object]) -> Node:
        """Creates a node in the zone that has the fewest members and standbys."""
        used_zones = [node.zone for node in self.members + self.standbys]
        node = Node(len(self.nodes) + 1, self.binary, min(ZONES, key=used_zones.count), self.settings | settings)
        node.faults.clock_offset_s = sum(self.clock_jumps_s.values())
        self.nodes.append(node)
        return node

    def change_settings(self, changes: dict[str, object]) -> None:
        """Changes the settings of all members from their next start, and those of future nodes. None removes one."""
        for settings in [self.settings, *(node.settings for node in self.members)]:
            for key, value in changes.items():
                if value is None:
                    del settings[key]
                else:
                    settings[key] = value

    def exclude(self, node: Node) -> None:
        self.outsiders.append(node)
        self.members = self.members_except(node)
        self.standbys = [standby for standby in self.standbys if standby is not node]

    def discard(self, node: Node) -> None:
        self.members = self.members_except(node)
        self.outsiders = [outsider for outsider in self.outsiders if outsider is not node]
        node.crash()
        node.erase_disk()

    def members_except(self, node: Node | None) -> list[Node]:
        return [member for member in self.members if member is not node]

    def client_addresses(self) -> list[str]:
        return [node.ip for node in self.members + self.outsiders]

    def transfer_leadership(self, node: Node) -> None:
        """Makes a node the leader of every group, so that the seed and not the timing decides which node that is."""
        remaining = set(self.groups)

        def request_transfers() -> set[str]:
            for group in sorted(remaining):
                status = node.get(f"/raft/{group}")
                if status["leading"]:
                    remaining.remove(group)
                elif status["leader"] not in (None, node.address):
                    node.request("POST", f"/raft/{group}/transfer-leader?peer={node.address}&at={status['leader']}")
            return remaining

        expect_empty(Invariant.COMMAND, f"{node} becomes the leader of each group", request_transfers)

    def advance_clocks(self, jump_s: int) -> None:
        log(f"advancing all clocks by {jump_s} s")
        self.clock_jumps_s[now_s()] = jump_s
        for node in self.nodes:
            node.faults.clock_offset_s += jump_s

    def clock_origin_s(self) -> float:
        """Returns the Unix time on the nodes' clocks that corresponds to time 0 of the history, since their last jump."""
        return time.time() + sum(self.clock_jumps_s.values()) - now_s()

    def take_snapshots(self, node: Node) -> None:
        for group in self.groups:
            # The request is rejected if the node is already taking a snapshot.
            node.request("POST", f"/raft/{group}/snapshot")
