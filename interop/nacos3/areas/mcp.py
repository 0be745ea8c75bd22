"""MCP servers, through AiService, the maintainer client and the admin API."""

import json

from ..driver import Json, bean, callback, null
from ..trial import Trial
from .storage import record_storage

MODEL = "api.ai.model.mcp"
NO_TOOLS = null(f"{MODEL}.McpToolSpecification")
NO_ENDPOINT = null(f"{MODEL}.McpEndpointSpec")
GROUPS = ["mcp-server", "mcp-server-versions", "mcp-tools"]
ROUTE = "/v3/admin/ai/mcp"
FIXED_ID = "11111111-2222-4333-8444-555555555555"
SECOND_FIXED_ID = "11111111-2222-4333-8444-666666666666"


def server(name: str, version: str, protocol: str = "mcp-sse", is_latest: bool | None = None, **fields: Json) -> Json:
    location = {"localServerConfig": {"command": "run"}} if protocol == "stdio" else {"remoteServerConfig": {"exportPath": "/sse"}}
    defaults = {"name": name, "protocol": protocol, "frontProtocol": protocol, "description": f"{name} {version}", **location}
    return bean(f"{MODEL}.McpServerBasicInfo", versionDetail={"version": version, "is_latest": is_latest}, **defaults | fields)


def tools(*names: str) -> Json:
    schema = {"type": "object", "properties": {"city": {"type": "string", "description": "城市"}}, "required": ["city"]}
    listed = [{"name": name, "description": f"The tool {name}", "inputSchema": schema} for name in names]
    return bean(f"{MODEL}.McpToolSpecification", tools=listed, toolsMeta={names[0]: {"enabled": True, "invokeContext": {"path": "/a"}}})


def direct(port: int) -> Json:
    return bean(f"{MODEL}.McpEndpointSpec", type="DIRECT", data={"address": "127.0.0.1", "port": str(port)})


def reference(namespace: str, service: str, group: str = "SHOP") -> Json:
    return bean(f"{MODEL}.McpEndpointSpec", type="REF", data={"namespaceId": namespace, "groupName": group, "serviceName": service})


def endpoints(detail: Json) -> Json:
    return {name: detail.get(name) for name in ("version", "backendEndpoints", "frontendEndpoints")}


def event_summary(event: Json) -> Json:
    return endpoints(event["mcpServerDetailInfo"])


def client(trial: Trial) -> None:
    """`AiService`: MCP servers"""
    _versions(trial)
    _endpoints(trial)
    _kinds_of_endpoint(trial)
    _errors(trial)


def _versions(trial: Trial) -> None:
    ai = trial.client("AiService")

    trial.case("first version")
    trial.alias(ai.releaseMcpServer(server("weather", "1.0.0"), tools("forecast")), "ID of weather")
    ai.getMcpServer("weather")
    ai.getMcpServer("weather", "1.0.0")

    trial.case("duplicate version")
    ai.releaseMcpServer(server("weather", "1.0.0"), tools("other"))

    trial.case("second version, not latest")
    ai.releaseMcpServer(server("weather", "2.0.0"), tools("forecast", "alerts"), NO_ENDPOINT)
    ai.getMcpServer("weather")
    ai.getMcpServer("weather", "2.0.0")

    trial.case("third version, latest")
    ai.releaseMcpServer(server("weather", "1.5.0", is_latest=True), NO_TOOLS, NO_ENDPOINT)
    ai.getMcpServer("weather")
    ai.getMcpServer("weather", "1.0.0")
    ai.getMcpServer("weather", "latest")

    trial.case("stdio")
    ai.releaseMcpServer(server("files", "1.0.0", "stdio"), tools("read"))
    ai.getMcpServer("files")
    ai.registerMcpServerEndpoint("files", "127.0.0.1", 7001)

    trial.case("storage")
    ai.registerMcpServerEndpoint("weather", "127.0.0.1", 7001, "1.0.0")
    record_storage(trial, GROUPS, "mcp-endpoints")

    trial.case("resources of Nacos 3.2")
    resources = bean(f"{MODEL}.McpResourceSpecification", resources=[{"uri": "file:///a", "name": "a"}])
    ai.releaseMcpServer(server("library", "1.0.0", "stdio"), tools("read"), resources)
    ai.releaseMcpServer(server("library", "2.0.0"), tools("read"), resources, direct(7002))
    ai.getMcpServer("library", "2.0.0")


def _endpoints(trial: Trial) -> None:
    first = trial.client("AiService")
    second = trial.client("AiService")
    consumer = trial.client("AiService")
    latest = callback("mcp")
    pinned = callback("mcp")

    trial.case("subscription before the release")
    consumer.subscribeMcpServer("maps", latest)
    trial.alias(first.releaseMcpServer(server("maps", "1.0.0"), tools("route")), "ID of maps")
    trial.events(latest)

    trial.case("an endpoint registers")
    first.registerMcpServerEndpoint("maps", "127.0.0.1", 7011)
    consumer.getMcpServer("maps")
    trial.events(latest, event_summary)

    trial.case("a second client registers")
    second.registerMcpServerEndpoint("maps", "127.0.0.1", 7012, "1.0.0")
    consumer.getMcpServer("maps", view=endpoints)
    trial.events(latest, event_summary)

    trial.case("a client registers another port")
    first.registerMcpServerEndpoint("maps", "127.0.0.1", 7013)
    consumer.getMcpServer("maps", view=endpoints)
    trial.events(latest, event_summary)

    trial.case("an endpoint deregisters")
    first.deregisterMcpServerEndpoint("maps", "127.0.0.1", 7013)
    consumer.getMcpServer("maps", view=endpoints)
    trial.events(latest, event_summary)

    trial.case("a client disconnects")
    second.shutdown()
    consumer.getMcpServer("maps", view=endpoints)
    trial.events(latest, event_summary)

    trial.case("a new latest version")
    first.releaseMcpServer(server("maps", "2.0.0", is_latest=True), tools("route"))
    trial.events(latest, event_summary)

    trial.case("subscription to an old version")
    consumer.unsubscribeMcpServer("maps", latest)
    # A client does not start to poll a version that is already in its cache.
    consumer = trial.client("AiService")
    consumer.subscribeMcpServer("maps", "1.0.0", pinned, view=endpoints)
    trial.wait_for_stray_events()
    trial.events(pinned, event_summary)
    first.registerMcpServerEndpoint("maps", "127.0.0.1", 7014, "1.0.0")
    trial.events(pinned, event_summary)
    consumer.getMcpServer("maps", view=endpoints)

    trial.case("after unsubscribing")
    consumer.unsubscribeMcpServer("maps", "1.0.0", pinned)
    first.registerMcpServerEndpoint("maps", "127.0.0.1", 7015, "1.0.0")
    trial.wait_for_stray_events()
    trial.events(pinned, event_summary)
    trial.events(latest, event_summary)


def _kinds_of_endpoint(trial: Trial) -> None:
    ai = trial.client("AiService")
    naming = trial.client("NamingService")

    trial.case("direct endpoint")
    ai.releaseMcpServer(server("fixed", "1.0.0", "mcp-streamable"), tools("ping"), direct(7021))
    ai.getMcpServer("fixed")
    ai.registerMcpServerEndpoint("fixed", "127.0.0.1", 7022)
    ai.getMcpServer("fixed", view=endpoints)

    trial.case("reference to a service without instances")
    ai.releaseMcpServer(server("orders", "1.0.0"), tools("list"), reference(trial.namespace, "orders"))
    ai.getMcpServer("orders")

    trial.case("the referenced service gets an instance")
    naming.registerInstance("orders", "SHOP", "127.0.0.1", 7023)
    ai.getMcpServer("orders", view=endpoints)

    trial.case("an endpoint registers in the referenced service")
    ai.registerMcpServerEndpoint("orders", "127.0.0.1", 7024, "1.0.0")
    naming.getAllInstances("orders", "SHOP", False)

    trial.case("the referenced service loses an instance")
    naming.deregisterInstance("orders", "SHOP", "127.0.0.1", 7023)
    ai.getMcpServer("orders", view=endpoints)

    trial.case("the referenced instance is disabled and unhealthy")
    naming.registerInstance("orders", "SHOP", bean("api.naming.pojo.Instance", ip="127.0.0.1", port=7025, enabled=False, healthy=False))
    trial.wait_for_stray_events()
    ai.getMcpServer("orders", view=endpoints)

    trial.case("HTTP service behind a gateway")
    gateway = {"namespaceId": trial.namespace, "groupName": "SHOP", "serviceName": "gateway"}
    front = [
        {"type": "mcp-sse", "protocol": "http", "endpointType": "REF", "endpointData": gateway, "path": "/rest/sse"},
        {"type": "mcp-sse", "protocol": "https", "endpointType": "DIRECT", "endpointData": "127.0.0.1:7443", "path": "/sse"},
    ]
    rest = server("rest", "1.0.0", "http", frontProtocol="mcp-sse", remoteServerConfig={"exportPath": "/api", "frontEndpointConfigList": front})
    ai.releaseMcpServer(rest, tools("call"), reference(trial.namespace, "rest"))
    ai.registerMcpServerEndpoint("rest", "127.0.0.1", 7026)
    ai.getMcpServer("rest")


def _errors(trial: Trial) -> None:
    ai = trial.client("AiService")

    trial.case("missing server")
    ai.getMcpServer("missing")
    ai.registerMcpServerEndpoint("missing", "127.0.0.1", 7031)
    ai.deregisterMcpServerEndpoint("missing", "127.0.0.1", 7031)

    trial.case("missing version")
    ai.getMcpServer("weather", "9.9.9")
    ai.registerMcpServerEndpoint("weather", "127.0.0.1", 7031, "9.9.9")

    trial.case("endpoint that is not registered")
    ai.deregisterMcpServerEndpoint("weather", "127.0.0.1", 7031)

    for case, name in {"name with a space": "a b", "name with a slash": "io.shop/search", "Chinese name": "天气", "long name": "n" * 129}.items():
        trial.case(case)
        ai.releaseMcpServer(server(name, "1.0.0", "stdio"), NO_TOOLS)
        ai.getMcpServer(name)

    trial.case("incomplete reference")
    ai.releaseMcpServer(server("broken", "1.0.0"), NO_TOOLS, bean(f"{MODEL}.McpEndpointSpec", type="REF", data={"serviceName": "a"}))

    trial.case("ID chosen by the client")
    trial.alias(FIXED_ID, "chosen ID")
    ai.releaseMcpServer(server("chosen", "1.0.0", "stdio", id=FIXED_ID), NO_TOOLS)
    ai.getMcpServer("chosen")

    trial.case("invalid ID")
    ai.releaseMcpServer(server("unchosen", "1.0.0", "stdio", id="7"), NO_TOOLS)

    trial.case("another namespace")
    trial.client("AiService", namespace="public").getMcpServer("weather")


def names(page: Json) -> Json:
    return page | {"pageItems": [item["name"] for item in page["pageItems"]]}


def counts(page: Json) -> Json:
    return page | {"pageItems": len(page["pageItems"])}


def maintainer(trial: Trial) -> None:
    """The maintainer client: MCP servers"""
    admin = trial.client("AiMaintainerService")
    namespace = trial.namespace
    remote = bean(f"{MODEL}.McpServerRemoteServiceConfig", exportPath="/mcp")

    trial.case("empty registry")
    admin.listMcpServer()

    trial.case("local servers")
    admin.createLocalMcpServer("local-1", "1.0.0")
    admin.createLocalMcpServer("local-2", "1.0.0", "Second")
    admin.createLocalMcpServer("local-3", "1.0.0", "Third", tools("read"))
    admin.createLocalMcpServer("local-4", "1.0.0", "Fourth", {"command": "run"}, tools("read"))
    admin.createLocalMcpServer("local-5", server("local-5", "1.0.0", "stdio"), tools("read"))
    admin.getMcpServerDetail("local-1")
    admin.getMcpServerDetail("local-4", "1.0.0")

    trial.case("remote servers")
    admin.createRemoteMcpServer("remote-1", "1.0.0", "mcp-sse", direct(7101))
    admin.createRemoteMcpServer("remote-2", "1.0.0", "mcp-streamable", remote, direct(7102))
    admin.createRemoteMcpServer("remote-3", "1.0.0", "Third", "mcp-sse", remote, reference("public", "remote-3"))
    admin.createRemoteMcpServer("remote-4", "1.0.0", "Fourth", "mcp-sse", remote, direct(7104), tools("read"))
    admin.createRemoteMcpServer("remote-5", server("remote-5", "1.0.0"), direct(7105))
    admin.createRemoteMcpServer("remote-6", server("remote-6", "1.0.0"), tools("read"), direct(7106))
    admin.createMcpServer("remote-7", server("remote-7", "1.0.0"), tools("read"), direct(7107))
    for name in ("remote-2", "remote-3", "remote-4"):
        admin.getMcpServerDetail(name)

    trial.case("lists")
    admin.listMcpServer()
    admin.listMcpServer(2, 5, view=counts)
    admin.listMcpServer(9, 5)
    admin.listMcpServer("local-1", 1, 10, view=names)
    admin.listMcpServer("local", 1, 10, view=names)
    admin.searchMcpServer("local", view=names)
    admin.searchMcpServer("mote-", 1, 3, view=counts)

    trial.case("update in public")
    admin.updateMcpServer("remote-7", server("remote-7", "1.0.0", description="Edited"), tools("write"), direct(7108))
    admin.getMcpServerDetail("remote-7")
    admin.updateMcpServer("remote-7", False, server("remote-7", "2.0.0"), NO_TOOLS, direct(7109))
    admin.getMcpServerDetail("remote-7", "2.0.0")

    trial.case("delete in public")
    admin.deleteMcpServer("remote-7")
    admin.getMcpServerDetail("remote-7")

    trial.case("versions")
    server_id = admin.createMcpServer(namespace, "shop", server("shop", "1.0.0"), tools("buy"), direct(7111))
    trial.alias(server_id, "ID of shop")
    admin.updateMcpServer(namespace, "shop", False, server("shop", "2.0.0"), tools("sell"), direct(7112))
    admin.getMcpServerDetail(namespace, "shop", None)
    admin.getMcpServerDetail(namespace, None, server_id, "2.0.0")
    admin.listMcpServer(namespace, "", 1, 10)

    trial.case("a version becomes the latest")
    admin.updateMcpServer(namespace, "shop", True, server("shop", "2.0.0"), tools("sell"), direct(7112), True)
    admin.getMcpServerDetail(namespace, "shop", None)
    admin.searchMcpServer(namespace, "ho", 1, 10)
    record_storage(trial, GROUPS, "mcp-endpoints")

    trial.case("disabled")
    admin.updateMcpServer(namespace, "shop", True, server("shop", "3.0.0", enabled=False), NO_TOOLS, direct(7113))
    admin.getMcpServerDetail(namespace, "shop", None)

    trial.case("duplicate")
    admin.createMcpServer(namespace, "shop", server("shop", "4.0.0"), NO_TOOLS, direct(7111))

    trial.case("remote server without an endpoint")
    admin.createMcpServer(namespace, "bare", server("bare", "1.0.0"), NO_TOOLS, NO_ENDPOINT)

    trial.case("missing server")
    admin.getMcpServerDetail(namespace, "missing", None)
    admin.updateMcpServer(namespace, "missing", True, server("missing", "1.0.0"), NO_TOOLS, direct(7111))
    admin.deleteMcpServer(namespace, "missing", None, None)

    trial.case("deleted by ID")
    admin.createMcpServer(namespace, "brief", server("brief", "1.0.0", id=SECOND_FIXED_ID), tools("buy"), direct(7114))
    admin.deleteMcpServer(namespace, None, SECOND_FIXED_ID, None)
    admin.getMcpServerDetail(namespace, "brief", None)
    record_storage(trial, GROUPS, "mcp-endpoints")

    trial.case("one version is deleted")
    admin.deleteMcpServer(namespace, "shop", None, "1.0.0")
    admin.getMcpServerDetail(namespace, "shop", "1.0.0")
    admin.getMcpServerDetail(namespace, "shop", None)

    trial.case("the client's part for MCP")
    admin.part("mcp").listMcpServer("public", "local-1", 1, 10, view=names)


def spring_ai_alibaba(trial: Trial) -> None:
    """The calls that Spring AI Alibaba's source makes, with an application's login. The starters themselves do not run"""
    # spring-ai-alibaba/spring-ai-extensions:mcp/spring-ai-alibaba-mcp-common/src/main/java/com/alibaba/cloud/ai/mcp/nacos/
    # service/NacosMcpOperationService.java
    namespace = trial.namespace
    trial.add_user("spring", "*:*", "rw")
    admin = trial.client("AiMaintainerService", "spring")
    naming = trial.client("NamingService", "spring")
    service = reference(namespace, "clock::1.0.0")

    trial.case("a server starts")
    admin.getMcpServerDetail(namespace, "clock", "1.0.0")
    admin.createMcpServer(namespace, "clock", server("clock", "1.0.0"), tools("now"), service)
    naming.registerInstance("clock::1.0.0", "SHOP", "127.0.0.1", 7151)

    trial.case("a client finds it")
    admin.getMcpServerDetail(namespace, "clock", None)
    naming.selectOneHealthyInstance("clock::1.0.0", "SHOP", view=lambda instance: instance["port"])

    trial.case("it changes")
    admin.updateMcpServer(namespace, "clock", True, server("clock", "1.0.0"), tools("now", "zone"), service)
    admin.getMcpServerDetail(namespace, "clock", "1.0.0")

    trial.case("it leaves")
    naming.shutDown()
    admin.getMcpServerDetail(namespace, "clock", "1.0.0", view=endpoints)


def as_form(value: Json) -> str:
    return json.dumps({name: field for name, field in value.items() if name != "@class"})


def routes(trial: Trial) -> None:
    """`/v3/admin/ai/mcp`, with its status codes and error codes"""

    def send(method: str, path: str = "", **parameters: Json) -> Json:
        return trial.http(method, ROUTE + path, namespaceId=trial.namespace, **parameters)

    def form(version: str) -> dict[str, str]:
        parts = {"serverSpecification": server("shop", version), "toolSpecification": tools("buy"), "endpointSpecification": direct(7201)}
        return {name: as_form(part) for name, part in parts.items()}

    trial.case("create")
    server_id = send("POST", mcpName="shop", **form("1.0.0"))
    trial.alias(server_id, "ID of shop")
    send("GET", mcpName="shop")
    send("GET", mcpId=server_id)

    trial.case("update")
    send("PUT", mcpName="shop", latest="true", **form("2.0.0"))
    send("GET", "/list", pageNo=1, pageSize=10)
    send("GET", "/list", pageNo=1, pageSize=10, mcpName="ho", search="blur")
    send("GET", "/list", pageNo=1, pageSize=10, mcpName="ho", search="accurate")

    trial.case("duplicate")
    send("POST", mcpName="shop", **form("1.0.0"))

    trial.case("missing server")
    send("GET", mcpName="missing")
    send("DELETE", mcpName="missing")

    trial.case("missing version")
    send("GET", mcpName="shop", version="9.9.9")

    trial.case("missing parameters")
    send("GET")
    send("GET", "/list")
    send("POST", mcpName="other")
    send("DELETE")

    trial.case("invalid parameters")
    send("POST", mcpName="other", serverSpecification="{")
    send("POST", mcpName="other", serverSpecification=json.dumps({"name": "other", "protocol": "stdio"}))
    send("GET", "/list", pageNo=1, pageSize=10, search="other")
    send("GET", "/list", pageNo=0, pageSize=10)

    trial.case("delete")
    send("DELETE", mcpName="shop")
    send("GET", "/list", pageNo=1, pageSize=10)
