"""Namespaces, nodes, connections and probes."""

from functools import partial

from testkit import http_request

from ..driver import Json
from ..normalise import types_only
from ..trial import ADDRESS, CONSOLE_ADDRESS, Trial


def maintainer(trial: Trial) -> None:
    """The maintainer client: namespaces, nodes and connections"""
    admin = trial.client("ConfigMaintainerService")

    trial.case("create namespaces")
    admin.createNamespace("core-a", "First", "A description")
    admin.getNamespace("core-a")
    admin.checkNamespaceIdExist("core-a")
    admin.getNamespaceList(view=lambda listed: [it for it in listed if it["namespaceShowName"] == "First"])
    admin.getNamespace("public", view=lambda public: public | {"configCount": None})

    trial.case("namespace without an ID")
    admin.createNamespace("Second", "With a generated ID")

    trial.case("update a namespace")
    admin.updateNamespace("core-a", "Renamed", "Another description")
    admin.getNamespace("core-a")

    trial.case("duplicate namespace")
    admin.createNamespace("core-a", "Again", "")

    trial.case("invalid namespace")
    admin.createNamespace("a b", "Invalid", "")

    trial.case("deleted namespace")
    admin.deleteNamespace("core-a")
    admin.getNamespace("core-a")
    admin.checkNamespaceIdExist("core-a")
    admin.deleteNamespace("core-a")

    trial.case("state")
    admin.liveness()
    admin.readiness()
    admin.getServerState(view=lambda state: {name: state.get(name) for name in ("version", "startup_mode", "auth_enabled", "server_port")})
    admin.listClusterNodes("", "", view=lambda nodes: [it | {"extendInfo": None, "abilities": None} for it in nodes])
    admin.listClusterNodes("", "DOWN")

    trial.case("connections")
    trial.client("ConfigService").getConfig("missing", "SHOP", 3000)
    admin.getCurrentClients(view=_newest_connection)
    admin.getClusterLoaderMetrics(view=types_only)
    admin.reloadConnectionCount(1000, ADDRESS)
    admin.smartReloadCluster("0.1")
    admin.reloadSingleClient("missing", ADDRESS)

    trial.case("maintenance")
    admin.getIdGenerators(view=types_only)
    admin.updateLogLevel("core", "INFO")
    admin.raftOps("doSnapshot", "127.0.0.1:7848", "naming_persistent_service_v2")
    admin.updateLookupMode("file")
    admin.shutdown()


def _newest_connection(connections: Json) -> Json:
    """The ID of a connection starts with a time or a counter."""
    return connections[max(connections, key=lambda name: int(name.split("_")[0]))] if connections else None


def health_routes(trial: Trial) -> None:
    """Probes without a login"""

    def probe(address: str, path: str) -> Json:
        status, body = http_request(address, "GET", path)
        return {"status": status, "body": body if status == 200 else None}

    trial.case("console port")
    for path in ("/v3/console/health/liveness", "/v3/console/health/readiness"):
        trial.observe(f"GET {path}", partial(probe, CONSOLE_ADDRESS, path))

    trial.case("client port")
    for path in ("/v3/admin/core/state/liveness", "/v3/admin/core/state/readiness", "/v1/ns/operator/metrics", "/actuator/health"):
        trial.observe(f"GET {path}", partial(probe, ADDRESS, f"/nacos{path}"))
