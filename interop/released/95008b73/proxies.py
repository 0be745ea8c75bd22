"""Runs the network proxy and the database proxy on their stored data, and verifies what they serve."""
import contextlib
import http.client
import socket
from collections.abc import Iterator
from pathlib import Path

from servers import BASE_HOST, DATABASE_HOST, LANE_HOST, PORT, NodeWithConsole, create_empty_shards, sql
from testkit import TIMEOUT_S, Server, free_port, poll

# The stored file of the gateway has this relative path as its listener's address.
GATEWAY_SOCKET = "edge.sock"
# Each request is repeated, so that the load balancer visits all the hosts that it has.
REPETITIONS = 8
# The path, the header x-user, and all bodies that the gateway returns for them.
GATEWAY_RESPONSES = [
    ("/version", "", {"second"}),
    ("/orders", "carol", {BASE_HOST}),
    ("/orders", "alice", {LANE_HOST}),
    ("/orders", "mallory", {BASE_HOST}),
]


class Gateway(Server):
    """A managed network proxy that runs in `root`, and saves its files in `root/state`."""

    def __init__(self, binary: str, root: Path, nacos: str, state: str, *options: str) -> None:
        self.socket = root / GATEWAY_SOCKET
        self.socket.unlink(missing_ok=True)
        command = [binary, "mesh", "--node", nacos, "--group", "edge", "--name", "edge-1", "--state", state,
                   "--user", "proxy", "--password-file", "config/proxy-password", *options]
        super().__init__("diwan mesh", command, cwd=root)

    def get(self, path: str, user: str = "") -> str:
        """Returns the body of the response, or a description of the failure."""
        with contextlib.closing(http.client.HTTPConnection("edge")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(TIMEOUT_S)
            try:
                connection.sock.connect(str(self.socket))
                connection.request("GET", path, headers={"x-user": user})
                response = connection.getresponse()
            except OSError as error:
                return repr(error)
            return response.read().decode() if response.status == 200 else f"status {response.status}"

    def differences(self) -> list[str]:
        found = []
        for path, user, expected in GATEWAY_RESPONSES:
            if (bodies := {self.get(path, user) for _ in range(REPETITIONS)}) != expected:
                found.append(f"the gateway responds to {path} of {user!r} with {bodies}, was {expected}")
        return found

    def check(self) -> Iterator[str]:
        if found := poll(self.differences, lambda found: not found):
            self.print_log()
        yield from found


def check_managed_gateway(node: NodeWithConsole) -> Iterator[str]:
    """A new proxy gets its file, the lanes and its hosts from the node."""
    nacos = node.address_of("nacos")
    with Gateway(node.binary, node.directory, nacos, f"{node.data}-mesh") as gateway:
        yield from gateway.check()

    with Gateway(node.binary, node.directory, nacos, f"{node.data}-gray-mesh", "--label", "zone=east") as gateway:
        if (version := poll(lambda: gateway.get("/version"), lambda version: version == "gray")) != "gray":
            yield f"a gateway with the label of the gray release runs the file {version!r}"


def check_saved_gateway(binary: str, root: Path) -> Iterator[str]:
    """A proxy whose nodes are down starts from the files that it has saved."""
    with Gateway(binary, root, f"127.0.0.1:{free_port(1000)}", "mesh-state") as gateway:
        yield from gateway.check()


class DatabaseProxy(Server):
    """A `diwan db` with the file in the archive. `store` is `--data` or `--cluster` with its value."""

    def __init__(self, binary: str, root: Path, *store: str) -> None:
        self.port = free_port()
        command = [binary, "db", "--config", "database-bank.yaml", "--listen", f"127.0.0.1:{self.port}", *store]
        super().__init__("diwan db", command, [self.port], cwd=root)

    def sql(self, statements: str) -> str:
        return sql("127.0.0.1", self.port, f"USE bank; {statements}", "diwan")


def check_database_rules(binary: str, root: Path, *store: str) -> Iterator[str]:
    """The file has only `account`. The second data source and the rule of `payment` exist only in the stored configuration."""
    def read_shards() -> list[list[str]]:
        return [sql(DATABASE_HOST, PORT, f"SELECT id FROM bank_{number}.payment ORDER BY id").split() for number in range(2)]

    create_empty_shards()
    with DatabaseProxy(binary, root, *store) as proxy:
        if error := proxy.sql("INSERT INTO payment (id, owner) VALUES (1, 10), (2, 11), (3, 13)"):
            yield f"diwan db {store[0]} rejects a write to the table of its stored rule: {error}"
        elif (shards := poll(read_shards, all)) != [["1"], ["2", "3"]]:
            yield f"diwan db {store[0]} does not follow its stored rule: the shards have the rows {shards}"
