"""An MCP server and its client, end to end, with Nacos' wrapper and SDK for Python."""

import json
import os
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from testkit import Server, poll

from ..driver import Json
from ..trial import ADDRESS, ADMINISTRATOR, PASSWORD, Trial
from .mcp import ROUTE, as_form, reference

PYTHON = Path(__file__).parents[2] / "python"
COMMAND = [PYTHON / ".venv-nacos3/bin/python", PYTHON / "nacos_mcp.py"]
# The SDK polls the server every 10 s.
CHANGE_TIMEOUT_S = 25
REGISTRATION_TIMEOUT_S = 5


class Processes(ExitStack):
    def __init__(self, trial: Trial) -> None:
        super().__init__()
        settings = {"SERVER_ADDR": ADDRESS, "NAMESPACE": trial.namespace, "USERNAME": ADMINISTRATOR, "PASSWORD": PASSWORD, "SERVICE_IP": "127.0.0.1"}
        self._environment = {f"NACOS_MCP_SERVER_{name}": value for name, value in settings.items()}
        self._environment |= {"PATH": os.environ["PATH"], "HOME": self.enter_context(tempfile.TemporaryDirectory())}

    def server(self, name: str, transport: str, port: int) -> Server:
        return self.enter_context(Server(f"MCP server {name}", [*COMMAND, "server", name, "1.0.0", transport, port], [port], env=self._environment))

    def client(self, name: str) -> Callable[[str], Json]:
        pipes: Json = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        process = self.enter_context(Server("MCP client", [*COMMAND, "client", name], env=self._environment, **pipes)).process

        def send(command: str) -> Json:
            assert process.stdin and process.stdout
            print(command, file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())

        return send


def wrapper(trial: Trial) -> None:
    """`nacos-mcp-wrapper-python` and `nacos-sdk-python`, from the registration to the call of a tool"""
    with Processes(trial) as processes:
        _life_cycle(trial, processes)

    with Processes(trial) as processes:
        trial.case("streamable HTTP")
        client = processes.client("streamer")
        processes.server("streamer", "streamable-http", 7703)
        _expect(trial, client, "call", lambda result: "sum" in result, REGISTRATION_TIMEOUT_S)


def _expect(trial: Trial, client: Callable[[str], Json], command: str, is_done: Callable[[Json], object], timeout_s: float) -> Json:
    result = poll(lambda: client(command), lambda it: it and is_done(it), timeout_s=timeout_s, interval_s=0.2)
    return trial.observe(command, lambda: result)


def _life_cycle(trial: Trial, processes: Processes) -> None:
    client = processes.client("calculator")

    trial.case("before the registration")
    trial.observe("find", lambda: client("find"))

    trial.case("a server registers")
    first = processes.server("calculator", "sse", 7701)
    detail = _expect(trial, client, "find", lambda found: found.get("backendEndpoints"), REGISTRATION_TIMEOUT_S)
    if "error" in detail:
        return
    trial.observe("call", lambda: client("call"))
    trial.observe("subscribe", lambda: client("subscribe"))

    trial.case("an operator edits the tool, and a second server registers")
    _describe_tool(trial, detail, "Edited in the registry")
    second = processes.server("calculator", "sse", 7702)
    _expect(trial, client, "last event", lambda event: len(event["ports"]) == 2, CHANGE_TIMEOUT_S)
    _expect(trial, client, "call", lambda result: "Edited in the registry" in str(result), CHANGE_TIMEOUT_S)

    trial.case("the first server is killed")
    first.kill()
    _expect(trial, client, "call", lambda result: "7702" in str(result), CHANGE_TIMEOUT_S)

    trial.case("the last server is killed")
    second.kill()
    _expect(trial, client, "last event", lambda event: not event["ports"], CHANGE_TIMEOUT_S)
    trial.observe("call", lambda: client("call"))


def _describe_tool(trial: Trial, detail: Json, description: str) -> None:
    specification = {name: detail[name] for name in ("id", "name", "protocol", "frontProtocol", "versionDetail", "remoteServerConfig")}
    tools = [{"name": tool["name"], "description": description, "inputSchema": tool["inputSchema"]} for tool in detail["toolSpec"]["tools"]]
    service = detail["remoteServerConfig"]["serviceRef"]
    endpoint = reference(trial.namespace, service["serviceName"], service["groupName"])
    form = {"serverSpecification": specification, "toolSpecification": {"tools": tools}, "endpointSpecification": endpoint}
    parameters: dict[str, Json] = {name: as_form(part) for name, part in form.items()}
    trial.http("PUT", ROUTE, namespaceId=trial.namespace, mcpName=detail["name"], latest="true", **parameters)
