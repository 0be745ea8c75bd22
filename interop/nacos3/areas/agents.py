"""A2A agents, through AiService, the maintainer client and the admin API."""

from ..driver import Json, bean, callback
from ..trial import Trial
from .mcp import as_form, counts, names
from .storage import record_storage

MODEL = "api.ai.model.a2a"
GROUPS = ["agent", "agent-version"]
ROUTE = "/v3/admin/ai/a2a"


def card(name: str, version: str, **fields: Json) -> Json:
    defaults = {
        "description": f"{name} {version}",
        "protocolVersion": "0.3.0",
        "preferredTransport": "JSONRPC",
        "url": "http://127.0.0.1:7300/a2a",
        "capabilities": {"streaming": True},
        "skills": [{"id": "plan", "name": "Plan", "description": "规划行程", "tags": ["travel"]}],
        "provider": {"organization": "Shop", "url": "http://127.0.0.1:7300"},
        "defaultInputModes": ["text"],
        "defaultOutputModes": ["text"],
    }
    return bean(f"{MODEL}.AgentCard", name=name, version=version, **defaults | fields)


def endpoint(version: str, port: int, **fields: Json) -> Json:
    return bean(f"{MODEL}.AgentEndpoint", version=version, address="127.0.0.1", port=port, **fields)


def interfaces(detail: Json) -> Json:
    """Nacos takes `url` from a random endpoint, so it is compared only if there is no choice."""
    listed = detail.get("additionalInterfaces") or []
    url = "<one of the interfaces>" if len(listed) > 1 and detail["url"] in [it["url"] for it in listed] else detail["url"]
    return {name: detail.get(name) for name in ("version", "latestVersion", "registrationType", "additionalInterfaces")} | {"url": url}


def event_summary(event: Json) -> Json:
    return interfaces(event["agentCard"])


def client(trial: Trial) -> None:
    """`AiService`: A2A agents"""
    _versions(trial)
    _endpoints(trial)
    _subscriptions(trial)
    _errors(trial)


def _versions(trial: Trial) -> None:
    ai = trial.client("AiService")

    trial.case("first version")
    ai.releaseAgentCard(card("planner", "1.0.0"))
    ai.getAgentCard("planner")
    ai.getAgentCard("planner", "1.0.0")

    trial.case("duplicate version")
    ai.releaseAgentCard(card("planner", "1.0.0", description="Changed"))
    ai.getAgentCard("planner")

    trial.case("second version, not latest")
    ai.releaseAgentCard(card("planner", "2.0.0"), "URL")
    ai.getAgentCard("planner", view=interfaces)
    ai.getAgentCard("planner", "2.0.0")

    trial.case("third version, latest")
    ai.releaseAgentCard(card("planner", "1.5.0"), "SERVICE", True)
    ai.getAgentCard("planner")
    ai.getAgentCard("planner", "1.0.0", view=interfaces)
    ai.getAgentCard("planner", "latest", view=interfaces)

    trial.case("name with a space and Chinese characters")
    ai.releaseAgentCard(card("Travel Agent", "1.0.0"))
    ai.getAgentCard("Travel Agent", view=interfaces)
    ai.releaseAgentCard(card("旅行", "1.0.0"))
    ai.getAgentCard("旅行", view=interfaces)

    trial.case("storage")
    ai.registerAgentEndpoint("planner", "1.0.0", "127.0.0.1", 7301, "GRPC", "/a2a", True)
    ai.registerAgentEndpoint("Travel Agent", "1.0.0", "127.0.0.1", 7302)
    record_storage(trial, GROUPS, "agent-endpoints")

    trial.case("card in the format of A2A 1.0")
    supported = [{"url": "http://127.0.0.1:7300/v1", "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}]
    ai.releaseAgentCard(card("modern", "1.0.0", url=None, protocolVersion=None, preferredTransport=None, supportedInterfaces=supported))
    ai.getAgentCard("modern")


def _endpoints(trial: Trial) -> None:
    first = trial.client("AiService")
    second = trial.client("AiService")

    trial.case("an endpoint registers")
    first.releaseAgentCard(card("booker", "1.0.0"))
    first.registerAgentEndpoint("booker", "1.0.0", "127.0.0.1", 7311)
    first.getAgentCard("booker")
    first.getAgentCard("booker", "1.0.0", "URL")

    trial.case("a client replaces its endpoint")
    for arguments in ([7312, "GRPC"], [7313, "JSONRPC", "a2a"], [7314, "JSONRPC", "/a2a", True]):
        first.registerAgentEndpoint("booker", "1.0.0", "127.0.0.1", *arguments)
        first.getAgentCard("booker", view=interfaces)

    trial.case("a second client registers")
    second.registerAgentEndpoint("booker", endpoint("1.0.0", 7315, path="/b"))
    first.getAgentCard("booker", "1.0.0", "SERVICE", view=interfaces)

    trial.case("an endpoint deregisters")
    first.deregisterAgentEndpoint("booker", "1.0.0", "127.0.0.1", 7314)
    first.getAgentCard("booker", view=interfaces)

    trial.case("the last endpoint deregisters")
    second.deregisterAgentEndpoint("booker", endpoint("1.0.0", 7315))
    first.getAgentCard("booker", view=interfaces)

    trial.case("a client disconnects")
    second.registerAgentEndpoint("booker", "1.0.0", "127.0.0.1", 7316)
    first.getAgentCard("booker", view=interfaces)
    second.shutdown()
    first.getAgentCard("booker", view=interfaces)

    trial.case("endpoint before the card")
    first.registerAgentEndpoint("early", "1.0.0", "127.0.0.1", 7317)
    first.releaseAgentCard(card("early", "1.0.0"))
    first.getAgentCard("early", view=interfaces)

    trial.case("batch of Nacos 3.1.1")
    first.releaseAgentCard(card("batch", "1.0.0"))
    first.registerAgentEndpoint("batch", [endpoint("1.0.0", 7318), endpoint("1.0.0", 7319, transport="GRPC")])


def _subscriptions(trial: Trial) -> None:
    provider = trial.client("AiService")
    consumer = trial.client("AiService")
    latest = callback("agent")
    pinned = callback("agent")

    trial.case("subscription before the release")
    consumer.subscribeAgentCard("guide", latest)
    provider.releaseAgentCard(card("guide", "1.0.0"))
    trial.events(latest)

    trial.case("subscription and an endpoint")
    provider.registerAgentEndpoint("guide", "1.0.0", "127.0.0.1", 7321)
    trial.events(latest, event_summary)

    trial.case("subscription and a new latest version")
    provider.releaseAgentCard(card("guide", "2.0.0"), "SERVICE", True)
    trial.events(latest, event_summary)

    trial.case("subscription to an old version")
    consumer.unsubscribeAgentCard("guide", latest)
    # A client does not start to poll a version that is already in its cache.
    consumer = trial.client("AiService")
    consumer.subscribeAgentCard("guide", "1.0.0", pinned, view=interfaces)
    trial.wait_for_stray_events()
    trial.events(pinned, event_summary)
    provider.deregisterAgentEndpoint("guide", "1.0.0", "127.0.0.1", 7321)
    trial.events(pinned, event_summary)

    trial.case("after unsubscribing")
    consumer.unsubscribeAgentCard("guide", "1.0.0", pinned)
    provider.registerAgentEndpoint("guide", "1.0.0", "127.0.0.1", 7322)
    trial.wait_for_stray_events()
    trial.events(pinned, event_summary)
    trial.events(latest, event_summary)


def _errors(trial: Trial) -> None:
    ai = trial.client("AiService")

    trial.case("missing agent")
    ai.getAgentCard("missing")
    ai.deregisterAgentEndpoint("missing", "1.0.0", "127.0.0.1", 7331)

    trial.case("missing version")
    ai.getAgentCard("planner", "9.9.9")

    trial.case("long name")
    ai.releaseAgentCard(card("n" * 65, "1.0.0"))

    trial.case("invalid registration type")
    ai.releaseAgentCard(card("typed", "1.0.0"), "OTHER")
    ai.getAgentCard("planner", "1.0.0", "OTHER", view=interfaces)

    trial.case("endpoint without a version")
    ai.registerAgentEndpoint("planner", "", "127.0.0.1", 7331)

    trial.case("another namespace")
    trial.client("AiService", namespace="public").getAgentCard("planner")


def maintainer(trial: Trial) -> None:
    """The maintainer client: A2A agents"""
    admin = trial.client("AiMaintainerService")
    namespace = trial.namespace

    trial.case("in public")
    admin.listAgentCards()
    admin.registerAgent(card("helpdesk", "1.0.0"))
    admin.updateAgentCard(card("helpdesk", "2.0.0"))
    admin.getAgentCard("helpdesk")
    admin.listAllVersionOfAgent("helpdesk")
    admin.listAgentCards(1, 10)
    admin.searchAgentCardsByName("elp", view=names)
    admin.searchAgentCardsByName("other", 1, 10)
    admin.deleteAgent("helpdesk")
    admin.getAgentCard("helpdesk")

    trial.case("register")
    admin.registerAgent(card("buyer", "1.0.0"), namespace)
    admin.registerAgent(card("seller", "1.0.0"), namespace, "SERVICE")
    admin.getAgentCard("buyer", namespace)
    admin.getAgentCard("seller", namespace, "SERVICE")

    trial.case("versions")
    admin.updateAgentCard(card("buyer", "2.0.0"), namespace)
    admin.updateAgentCard(card("buyer", "3.0.0"), namespace, False)
    admin.getAgentCard("buyer", namespace, view=interfaces)
    admin.getAgentCard("buyer", namespace, "URL", "3.0.0")
    admin.listAllVersionOfAgent("buyer", namespace)

    trial.case("an old version is edited and becomes the latest")
    admin.updateAgentCard(card("buyer", "1.0.0", description="Edited"), namespace, True, "SERVICE")
    admin.getAgentCard("buyer", namespace)
    admin.listAllVersionOfAgent("buyer", namespace)

    trial.case("lists")
    admin.listAgentCards(namespace, 1, 10)
    admin.listAgentCards(namespace, 2, 1, view=counts)
    admin.listAgentCards(namespace, "buyer", 1, 10, view=names)
    admin.listAgentCards(namespace, "buy", 1, 10, view=names)
    admin.searchAgentCardsByName(namespace, "ell", 1, 10, view=names)

    trial.case("duplicate")
    admin.registerAgent(card("buyer", "4.0.0"), namespace)

    trial.case("invalid registration type")
    admin.registerAgent(card("typed", "1.0.0"), namespace, "OTHER")

    trial.case("missing agent")
    admin.getAgentCard("missing", namespace)
    admin.updateAgentCard(card("missing", "1.0.0"), namespace)
    admin.listAllVersionOfAgent("missing", namespace)
    admin.deleteAgent("missing", namespace)

    trial.case("one version is deleted")
    admin.deleteAgent("buyer", namespace, "2.0.0")
    admin.listAllVersionOfAgent("buyer", namespace)

    trial.case("the latest version is deleted")
    admin.deleteAgent("buyer", namespace, "1.0.0")
    admin.listAllVersionOfAgent("buyer", namespace)
    admin.getAgentCard("buyer", namespace, view=interfaces)

    trial.case("the only version is deleted")
    admin.deleteAgent("seller", namespace, "1.0.0")
    admin.getAgentCard("seller", namespace)
    record_storage(trial, GROUPS, "agent-endpoints")

    trial.case("the client's part for agents")
    admin.part("a2a").listAgentCards(namespace, "", 1, 10, view=names)


def routes(trial: Trial) -> None:
    """`/v3/admin/ai/a2a`, with its status codes and error codes"""

    def send(method: str, path: str = "", **parameters: Json) -> None:
        trial.http(method, ROUTE + path, namespaceId=trial.namespace, **parameters)

    trial.case("create")
    send("POST", agentName="buyer", agentCard=as_form(card("buyer", "1.0.0")))
    send("GET", agentName="buyer")

    trial.case("update")
    send("PUT", agentName="buyer", setAsLatest="true", agentCard=as_form(card("buyer", "2.0.0")))
    send("GET", agentName="buyer", version="1.0.0")
    send("GET", "/version/list", agentName="buyer")
    send("GET", "/list", pageNo=1, pageSize=10, search="blur", agentName="uy")
    send("GET", "/list", pageNo=1, pageSize=10, search="accurate", agentName="buyer")

    trial.case("duplicate")
    send("POST", agentName="buyer", agentCard=as_form(card("buyer", "1.0.0")))

    trial.case("missing agent")
    send("GET", agentName="missing")
    send("GET", "/version/list", agentName="missing")
    send("DELETE", agentName="missing")

    trial.case("missing version")
    send("GET", agentName="buyer", version="9.9.9")

    trial.case("missing parameters")
    send("GET")
    send("GET", "/list", pageNo=1, pageSize=10)
    send("POST", agentName="other")

    trial.case("invalid parameters")
    send("POST", agentName="other", agentCard="{")
    send("POST", agentName="other", agentCard=as_form(card("other", "1.0.0", url=None)))

    trial.case("delete")
    send("DELETE", agentName="buyer")
    send("GET", "/list", pageNo=1, pageSize=10, search="blur")
