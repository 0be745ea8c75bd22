"""Sends the requests of this release's routes.txt.

It has the notation of 4bc2629. In addition, `https:USER` is the console's port with the login of that user."""
import contextlib
import json
from collections.abc import Callable, Iterator
from string import Template

from proxies import Gateway
from released import Release
from servers import Json, NodeWithConsole

REPEATS_CHANGES = False


@contextlib.contextmanager
def client(node: NodeWithConsole, made: Json) -> Iterator[Callable[[str, str, str], tuple[int, Json]]]:
    def send(port: str, request: str, body: str) -> tuple[int, Json]:
        if not port.startswith("https:"):
            return send_to_other_port(port, request, body)
        method, path = Template(request).substitute(made).split(" ", 1)
        return node.request_as(port.removeprefix("https:"), method, path, json.loads(body) if body else None)

    # Some responses describe the running proxies.
    gateway = Gateway(node.binary, node.directory, node.address_of("nacos"), "routes-mesh")
    with gateway, Release("4bc2629").module("routes").client(node, made) as send_to_other_port:
        assert not (failures := list(gateway.check())), failures
        yield send
