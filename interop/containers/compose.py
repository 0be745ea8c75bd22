"""Runs the services of deploy/compose.yaml as `docker compose config` renders them."""

import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from namespaces import ROUTER_IP
from testkit import eventually

from .clients import JOB_TOKEN, PASSWORD, USER
from .commands import REPOSITORY, CommandError, expect, run
from .network import Network
from .runtime import Container, Image, Mount, create_volume


class Project:
    """The router is the Docker host. Clients reach the containers only through its published ports."""

    node: Container

    def __init__(self, image: Image, network: Network, work: Path) -> None:
        self._image = image
        self._network = network
        self._work = work

    def render(self, variables: Mapping[str, str], override: str = "services: {}") -> dict[str, Any]:
        environment = os.environ | {"DIWAN_JOB_TOKEN": JOB_TOKEN, "DIWAN_PUBLISH_IP": ROUTER_IP} | dict(variables)
        files = ["--file", REPOSITORY / "deploy/compose.yaml", "--file", "-"]
        return json.loads(run("docker-compose", *files, "config", "--format", "json", stdin=override, env=environment))["services"]

    def up(self, services: Mapping[str, Any]) -> None:
        """Creates new containers on the existing volumes, and waits until the node is healthy."""
        service = services["diwan"]
        for name in service["depends_on"]:
            self._create(name, services[name]).run_to_completion()

        self.node = self._create("diwan", service)
        targets = {(port["host_ip"], int(port["published"])): [(self.node.host.ip, port["target"])] for port in service["ports"]}
        self._network.set_mappings(targets, hides_containers=True)
        self.node.start()

        _, *health_check = service["healthcheck"]["test"]
        server = self.node.server
        eventually("the node is healthy", lambda: not server.is_running() or self.node.execute(*health_check), interval_s=1, ignore=(CommandError,))
        expect("the node runs", server.is_running(), True)

    def down(self) -> None:
        expect("the node's exit status", self.node.server.stop(), 0)

    def run(self, services: Mapping[str, Any], *arguments: str) -> str:
        """Runs a command as `docker compose run --no-deps diwan` does."""
        return self._create("run", services["diwan"] | {"command": arguments}).run_to_completion()

    def create_first_user(self) -> None:
        self.node.diwan("user", "put", USER, "--role", "admin", stdin=PASSWORD)

    def volume(self, name: str) -> Path:
        return self._work / f"volume-{name}"

    def _create(self, name: str, service: Mapping[str, Any]) -> Container:
        expect("the image", service["image"], f"diwan:{self._image.version}")
        mounts = [Mount(self.volume(volume["source"]), volume["target"], volume.get("read_only", False)) for volume in service["volumes"]]
        for mount in mounts:
            create_volume(mount.source, self._image, mount.target)

        host = self._network.add_container_host()
        return Container(name, self._image, host, self._work, arguments=service["command"], environment=service.get("environment"), mounts=mounts)
