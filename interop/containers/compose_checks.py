"""The Compose file behind NAT: with its defaults, and with other port numbers and the Spring shop."""

import json
import shutil
import time
from pathlib import Path

from namespaces import ROUTER_IP
from testkit import TIMEOUT_S, eventually, eventually_equal, is_listening

from .clients import call_nacos, check_console, list_instances
from .commands import expect, passed
from .compose import Project
from .network import Network, act_as_client
from .remote_shop import RemoteShop
from .runtime import Image

NAME = "docker.example.test"
# The shop's own ports are lower.
PORT_OFFSET = 30_000
SENTINEL_COMMANDS = 8719


def check(image: Image, network: Network, work: Path) -> None:
    client = network.add_client_host()
    act_as_client(client, work)
    network.set_names({NAME: ROUTER_IP})
    project = Project(image, network, work)

    with client.entered():
        ports = check_defaults(project)
        check_restore(project)
        check_mapped_ports(project, ports, image, work)


def check_defaults(project: Project) -> set[int]:
    services = project.render({})
    ports = {port["target"] for port in services["diwan"]["ports"]}
    project.up(services)
    expect("the node's ports outside loopback", project.node.exposed_ports(), ports - {SENTINEL_COMMANDS})
    expect("the container can be reached without NAT", is_listening(8848, project.node.host.ip), False)
    project.node.diwan("security", "check")

    nacos = f"{NAME}:8848"
    expect("a login before the first user", call_nacos(nacos, "GET", "cs/configs")[0], 403)
    project.create_first_user()
    expect("a change", call_nacos(nacos, "POST", "cs/configs", dataId="kept", group="G", content="first"), (200, True))
    passed("the defaults publish every port, with logins")

    backup = eventually("a scheduled backup exists", lambda: list(project.volume("backups").rglob("*.diwan")))[0]
    project.node.diwan("backup", "--verify", Path("/backups") / backup.relative_to(project.volume("backups")))
    passed("the node makes a backup in its volume")

    return ports


def check_restore(project: Project) -> None:
    """Follows the steps in docs/operations/containers.md."""
    services = project.render({})
    nacos = f"{NAME}:8848"

    def change_and_count_files() -> int:
        expect("a change", call_nacos(nacos, "POST", "cs/configs", dataId="busy", group="G", content=str(time.time())), (200, True))
        return len(list(project.volume("backups").rglob("*")))

    # The first new upload may have started before the last change.
    count = change_and_count_files()
    eventually("further uploads", change_and_count_files, lambda new_count: new_count > count + 2, timeout_s=2 * TIMEOUT_S, interval_s=1)
    project.down()

    project.run(services, "backup", "--list", "/backups")
    project.run(services, "backup", "--verify", "/backups", "--until", "latest")
    shutil.rmtree(project.volume("data"))
    project.run(services, "restore", "/backups", "--until", "latest", "--data", "/data")

    project.up(services)
    expect("the restored value", call_nacos(nacos, "GET", "cs/configs", dataId="kept", group="G"), (200, "first"))
    passed("the backups are verified, and restored into a new volume")
    project.down()


def check_mapped_ports(project: Project, ports: set[int], image: Image, work: Path) -> None:
    def address_of(port: int) -> str:
        return f"{NAME}:{port + PORT_OFFSET}"

    mappings = [f"{port + PORT_OFFSET}:{port}" for port in sorted(ports)]
    override = f"""
        services:
          diwan:
            ports: !override {json.dumps([f"{ROUTER_IP}:{mapping}" for mapping in mappings])}
            environment: {{DIWAN__PUBLISHED_PORTS: "{",".join(mappings)}", DIWAN__QUOTA__OPEN: "true"}}
    """
    services = project.render({"DIWAN_ADVERTISE": NAME}, override)
    project.up(services)

    nacos = address_of(8848)
    expect("the value after the change of the name", call_nacos(nacos, "GET", "cs/configs", dataId="kept", group="G"), (200, "first"))
    eventually_equal("the coordinators", lambda: list_instances(nacos, "seata-server", "SEATA_GROUP"), [address_of(8091)])
    check_console(image.root / "diwan", address_of(8443), project.volume("certs") / "ca.pem")
    passed("the node keeps its data under another name, and advertises the outer ports")

    with RemoteShop(image.root / "diwan", work / "shop", lambda: [project.node], address_of) as shop:
        shop.start()
        shop.check_orders()
        shop.check_other_roles()
        passed("the shop runs behind NAT with mapped ports")

        old_ip = project.node.host.ip
        project.down()
        project.up(services)
        shop.check_orders()
        shop.check_other_roles()
        passed(f"the shop continues after the container has moved from {old_ip} to {project.node.host.ip}")
