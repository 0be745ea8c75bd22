"""An MCP server that registers through Nacos' wrapper, and a client that finds it through Nacos' SDK.

    nacos_mcp.py server NAME VERSION TRANSPORT PORT
    nacos_mcp.py client NAME

The client responds to each line of its input with a line of JSON: `find`, `call`, `subscribe` or `last event`.
The wrapper's variables NACOS_MCP_SERVER_* configure both.
"""

import asyncio
import json
import sys
from typing import Any

from mcp import ClientSession
from mcp.client.sse import sse_client
from mcp.client.streamable_http import streamablehttp_client
from nacos_mcp_wrapper.server.nacos_mcp import NacosMCP
from nacos_mcp_wrapper.server.nacos_settings import NacosSettings
from v2.nacos import ClientConfigBuilder, NacosException
from v2.nacos.ai.model.ai_param import GetMcpServerParam, SubscribeMcpServerParam
from v2.nacos.ai.nacos_ai_service import NacosAIService


def serve(name: str, version: str, transport: str, port: str) -> None:
    server = NacosMCP(name, version=version, nacos_settings=NacosSettings(), port=int(port), log_level="WARNING")

    def add(a: int, b: int) -> int:
        """Adds two numbers."""
        return a + b

    server.add_tool(add)
    server.run(transport)


async def call_tool(detail: Any) -> object:
    if not detail.backendEndpoints:
        return "no endpoint"
    endpoint = min(detail.backendEndpoints, key=lambda it: it.port)
    connect = sse_client if detail.protocol == "mcp-sse" else streamablehttp_client

    async with connect(f"http://{endpoint.address}:{endpoint.port}{endpoint.path}") as streams, ClientSession(*streams[:2]) as session:
        await session.initialize()
        tools = (await session.list_tools()).tools
        result = await session.call_tool("add", {"a": 2, "b": 3})
    return {"port": endpoint.port, "descriptions": [tool.description for tool in tools], "sum": result.content[0].text}


async def run_client(name: str) -> None:
    settings = NacosSettings()
    builder = ClientConfigBuilder().server_address(settings.SERVER_ADDR).namespace_id(settings.NAMESPACE)
    registry = await NacosAIService.create_ai_service(builder.username(settings.USERNAME).password(settings.PASSWORD).build())
    last_event: object = None

    async def on_change(_id: str, _namespace: str, _name: str, detail: Any) -> None:
        nonlocal last_event
        last_event = {"version": detail.version, "ports": [endpoint.port for endpoint in detail.backendEndpoints or []]}

    async def execute(command: str) -> object:
        if command == "subscribe":
            await registry.subscribe_mcp_server(SubscribeMcpServerParam(mcp_name=name, subscribe_callback=on_change))
            return "subscribed"
        if command == "last event":
            return last_event
        detail = await registry.get_mcp_server(GetMcpServerParam(mcp_name=name))
        return detail.model_dump(mode="json") if command == "find" else await call_tool(detail)

    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            response = await execute(line.strip())
        except NacosException as error:
            response = {"error": error.error_code}
        except Exception as error:
            response = {"error": type(error).__name__}
        print(json.dumps(response), flush=True)


if sys.argv[1] == "server":
    serve(*sys.argv[2:])
else:
    asyncio.run(run_client(sys.argv[2]))
