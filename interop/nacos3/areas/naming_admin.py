"""Services, instances and clients, through the maintainer client."""

from ..driver import Json, bean, callback
from ..normalise import types_only
from ..trial import Client, Trial
from .naming import HOST, NO_SELECTOR, instance, port, ports, without_health


def service(trial: Trial, name: str, **fields: Json) -> Json:
    return bean("api.naming.pojo.Service", namespaceId=trial.namespace, groupName="SHOP", name=name, **fields)


def scopes(trial: Trial, name: str) -> list[list[str]]:
    """The three ways to name a service: in the default group, in a group, and in a namespace and a group."""
    return [[name], ["ADMIN", name], [trial.namespace, "SHOP", name]]


def names(page: Json) -> Json:
    return page | {"pageItems": [item.get("name") or item["serviceName"] for item in page["pageItems"]]}


def maintainer(trial: Trial) -> None:
    """The maintainer client: services, instances and clients"""
    admin = trial.client("NamingMaintainerService")
    _services(trial, admin)
    _instances(trial, admin)
    _metadata(trial, admin)
    _health(trial, admin)
    _clients(trial, admin)


def _services(trial: Trial, admin: Client) -> None:
    namespace = trial.namespace

    trial.case("create services")
    for scope in scopes(trial, "admin-a"):
        admin.createService(*scope)
    admin.createService(namespace, "SHOP", "b", True)
    admin.createService(namespace, "SHOP", "c", False, 0.5)
    admin.createService(service(trial, "d", metadata={"owner": "ann"}))
    admin.getServiceDetail(service(trial, "d"))
    admin.getServiceDetail(namespace, "SHOP", "b")

    trial.case("update services")
    for scope in scopes(trial, "admin-a"):
        admin.updateService(*scope, {"owner": "bob"}, 0.25, NO_SELECTOR)
    admin.updateService(namespace, "SHOP", "b", True, {"owner": "cat"}, 0.5, NO_SELECTOR)
    admin.updateService(service(trial, "d", protectThreshold=0.75))
    for scope in scopes(trial, "admin-a"):
        admin.getServiceDetail(*scope)

    trial.case("list services")
    admin.listServices(namespace)
    admin.listServices(namespace, "SHOP", "admin", view=names)
    admin.listServices(namespace, "", "", True, 1, 10, view=names)
    admin.listServicesWithDetail(namespace)
    admin.listServicesWithDetail(namespace, "SHOP", "admin", view=names)
    admin.listServicesWithDetail(namespace, "", "", 2, 3, view=lambda page: page | {"pageItems": len(page["pageItems"])})
    admin.listSelectorTypes()

    trial.case("duplicate service")
    admin.createService("admin-a")

    trial.case("remove services")
    for scope in scopes(trial, "admin-a"):
        admin.removeService(*scope)
    admin.removeService(service(trial, "d"))

    trial.case("missing service")
    admin.getServiceDetail("admin-a")
    admin.updateService(service(trial, "missing"))
    admin.removeService("missing")
    admin.listInstances(service(trial, "missing"), "", False)


def _instances(trial: Trial, admin: Client) -> None:
    overloads: list[list[Json]] = [[HOST, 7501], [HOST, 7502, "east"], [instance(7503, ephemeral=False)]]

    trial.case("register instances")
    for scope in scopes(trial, "admin-b"):
        for arguments in overloads:
            admin.registerInstance(*scope, *arguments)

    trial.case("read instances")
    for scope in scopes(trial, "admin-b"):
        admin.listInstances(*scope, "", False, view=ports)
        admin.getInstanceDetail(*scope, HOST, 7501, view=port)
        admin.getInstanceDetail(*scope, HOST, 7502, "east", view=port)
    admin.listInstances(service(trial, "admin-b"), "east", False, view=ports)

    trial.case("update instances")
    for scope in scopes(trial, "admin-b"):
        admin.updateInstance(*scope, instance(7503, weight=2.0, ephemeral=False))
    admin.getInstanceDetail(service(trial, "admin-b"), instance(7503), view=without_health)

    trial.case("missing instance")
    admin.getInstanceDetail(service(trial, "admin-b"), instance(7599))
    admin.deregisterInstance(service(trial, "admin-b"), instance(7599))

    trial.case("deregister instances")
    for scope in scopes(trial, "admin-b"):
        for arguments in overloads:
            admin.deregisterInstance(*scope, *arguments)


def _metadata(trial: Trial, admin: Client) -> None:
    shop = service(trial, "edited", ephemeral=True)
    both = [instance(7511), instance(7512)]
    trial.client("NamingService").batchRegisterInstance("edited", "SHOP", [it | {"metadata": {"zone": "east"}} for it in both])

    trial.case("metadata batch")
    admin.listInstances(shop, "", True, view=ports)
    admin.batchUpdateInstanceMetadata(shop, both, {"lane": "blue", "tier": "1"})
    admin.listInstances(shop, "", False)
    admin.batchDeleteInstanceMetadata(shop, both[:1], {"lane": "blue"})
    admin.listInstances(shop, "", False)

    trial.case("partial update")
    admin.partialUpdateInstance(shop, instance(7511, weight=4.0))
    admin.getInstanceDetail(shop, both[0])

    trial.case("full update")
    admin.updateInstance(shop, instance(7512, enabled=False, metadata={"only": "this"}))
    admin.getInstanceDetail(shop, both[1])
    admin.getServiceDetail(shop)


def _health(trial: Trial, admin: Client) -> None:
    database = service(trial, "database", ephemeral=False)
    cluster = bean("api.naming.pojo.maintainer.ClusterInfo", clusterName="DEFAULT", healthChecker={"type": "NONE"}, metadata={"rack": "1"})

    trial.case("cluster without a health check")
    admin.createService(database)
    admin.updateCluster(database, cluster)
    admin.getHealthCheckers()
    admin.registerInstance(database, instance(7521, ephemeral=False))
    admin.getServiceDetail(database)
    admin.listInstances(database, "", False)

    trial.case("health set by an operator")
    admin.updateInstanceHealthStatus(database, instance(7521, ephemeral=False, healthy=False))
    admin.listInstances(database, "", True, view=ports)

    trial.case("service with instances")
    admin.removeService(database)

    trial.case("maintenance")
    admin.getMetrics(True)
    admin.getMetrics(False, view=types_only)
    admin.setLogLevel("naming-main", "INFO")


def _clients(trial: Trial, admin: Client) -> None:
    namespace = trial.namespace
    naming = trial.client("NamingService")

    trial.case("subscribers")
    naming.registerInstance("used", "SHOP", HOST, 7531)
    naming.subscribe("used", "SHOP", callback("naming"))
    for scope in scopes(trial, "used"):
        admin.getSubscribers(*scope)
    admin.getSubscribers(namespace, "SHOP", "used", 1, 10)
    admin.getSubscribers(namespace, "SHOP", "used", 1, 10, True)
    admin.getSubscribers(service(trial, "used"), 2, 10, False)

    trial.case("clients")
    publishers = admin.getPublishedClientList(namespace, "SHOP", "used", HOST, 7531)
    client_id = publishers[0]["clientId"] if publishers else "unknown"
    admin.getSubscribeClientList(namespace, "SHOP", "used", HOST, 0)
    admin.getClientList(view=lambda listed: client_id in listed)
    admin.getClientDetail(client_id)
    admin.getPublishedServiceList(client_id)
    admin.getSubscribeServiceList(client_id)

    trial.case("missing client")
    admin.getClientDetail("missing")
