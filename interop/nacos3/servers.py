"""Nacos 3.1 and Diwan, both empty and with login. They use the same ports, so only one runs at a time."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from testkit import Node, Server, http_request

from .trial import ADDRESS, ADMINISTRATOR, CONSOLE_ADDRESS, PASSWORD

NACOS_START_TIMEOUT_S = 240


@contextmanager
def nacos(directory: Path) -> Iterator[None]:
    server = Server("Nacos 3.1", [Path(__file__).parent / "server/run", directory], [8848, 9848, 8080])
    with server.start(NACOS_START_TIMEOUT_S):
        status, body = http_request(ADDRESS, "POST", f"/nacos/v3/auth/user/admin?password={PASSWORD}")
        assert status == 200, f"WRONG: Nacos has not created its administrator: {body}"
        yield


@contextmanager
def diwan(binary: str, directory: Path) -> Iterator[None]:
    settings = f'[config]\nlogin = true\nnacos = "{ADDRESS}"\napollo = "{CONSOLE_ADDRESS}"'
    with Node(binary, directory, settings, roles=["config", "registry"], ports=[8848, 9848]) as node:
        command = [node.binary, "user", "put", ADMINISTRATOR, "--role", "admin", "--admin", node.admin]
        subprocess.run(command, input=PASSWORD, text=True, check=True, stdout=subprocess.DEVNULL)
        yield
