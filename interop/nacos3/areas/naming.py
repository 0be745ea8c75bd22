"""Services and instances, through NamingService and NamingMaintainService."""

from ..driver import Json, bean, callback
from ..trial import Trial, whole

HOST = "127.0.0.1"
NO_SELECTOR = bean("api.selector.NoneSelector")


def instance(port: int, **fields: Json) -> Json:
    return bean("api.naming.pojo.Instance", ip=HOST, port=port, **{"clusterName": "DEFAULT"} | fields)


def ports(instances: Json) -> Json:
    return [it["port"] for it in instances]


def port(selected: Json) -> Json:
    return selected["port"]


def without_health(persistent: Json) -> Json:
    """The health check of a persistent instance changes its health at an unknown time."""
    return persistent | {"healthy": None}


def event_summary(event: Json) -> Json:
    return ports(event["instances"])


def client(trial: Trial) -> None:
    """`NamingService`"""
    _registrations(trial)
    _queries(trial)
    _subscriptions(trial)


def _registrations(trial: Trial) -> None:
    naming = trial.client("NamingService")
    overloads: dict[str, list[Json]] = {
        "a": [HOST, 7401],
        "b": ["SHOP", HOST, 7402],
        "c": [HOST, 7403, "east"],
        "d": ["SHOP", HOST, 7404, "east"],
        "e": [instance(7405, clusterName=None, weight=2.5, metadata={"zone": "东"})],
        "f": ["SHOP", instance(7406, ephemeral=False)],
    }

    def list_all() -> None:
        for service, arguments in overloads.items():
            view = (lambda found: list(map(without_health, found))) if service == "f" else whole
            naming.getAllInstances(service, "SHOP" if arguments[0] == "SHOP" else "DEFAULT_GROUP", False, view=view)

    trial.case("register")
    for service, arguments in overloads.items():
        naming.registerInstance(service, *arguments)
    list_all()
    naming.getServerStatus()

    trial.case("list the services")
    naming.getServicesOfServer(1, 10)
    naming.getServicesOfServer(1, 10, "SHOP")
    naming.getServicesOfServer(2, 2, NO_SELECTOR, view=lambda page: page | {"data": len(page["data"])})
    naming.getServicesOfServer(1, 10, "SHOP", NO_SELECTOR)

    trial.case("ephemeral instance in a persistent service")
    naming.registerInstance("f", "SHOP", HOST, 7407)
    naming.deregisterInstance("f", "SHOP", HOST, 7407)

    trial.case("deregister")
    for service, arguments in overloads.items():
        naming.deregisterInstance(service, *arguments)
    list_all()

    trial.case("batch")
    naming.batchRegisterInstance("batch", "SHOP", [instance(7411), instance(7412), instance(7413)])
    naming.getAllInstances("batch", "SHOP", False)
    naming.batchDeregisterInstance("batch", "SHOP", [instance(7412)])
    naming.getAllInstances("batch", "SHOP", False, view=ports)

    trial.case("missing service")
    naming.getAllInstances("missing", False)
    naming.selectOneHealthyInstance("missing", False)
    naming.deregisterInstance("missing", HOST, 7401)

    trial.case("invalid name")
    naming.registerInstance("服务", HOST, 7401)
    naming.registerInstance("g", HOST, 7401, "a b")


def _queries(trial: Trial) -> None:
    provider = trial.client("NamingService")
    naming = trial.client("NamingService")

    trial.case("one healthy, one unhealthy and one disabled instance")
    instances = [instance(7421, clusterName="east"), instance(7422, clusterName="west", healthy=False), instance(7423, enabled=False)]
    for group in ("DEFAULT_GROUP", "SHOP"):
        provider.batchRegisterInstance("mixed", group, instances)

    options: list[list[Json]] = [[], ["SHOP"]]
    for group_argument in options:
        for clusters in ([], [["east"]]):
            for subscribe in ([False], []):
                naming.getAllInstances("mixed", *group_argument, *clusters, *subscribe, view=ports)
                naming.selectInstances("mixed", *group_argument, *clusters, True, *subscribe, view=ports)
                naming.selectOneHealthyInstance("mixed", *group_argument, *clusters, *subscribe, view=port)

    trial.case("only unhealthy instances")
    naming.selectInstances("mixed", False, view=ports)
    naming.selectInstances("mixed", False, False, view=ports)


def _subscriptions(trial: Trial) -> None:
    provider = trial.client("NamingService")
    naming = trial.client("NamingService")
    selector = callback("zone-selector")
    overloads: list[list[Json]] = [[], ["SHOP"], [["east"]], ["SHOP", ["west"]], [selector], ["SHOP", selector]]
    listeners = [callback("naming") for _ in overloads]

    def register(port: int) -> None:
        for group in ("DEFAULT_GROUP", "SHOP"):
            provider.registerInstance("watched", group, instance(port, clusterName="east", metadata={"zone": "east"}))

    trial.case("subscribe")
    register(7431)
    for group in ("DEFAULT_GROUP", "SHOP"):
        naming.getAllInstances("watched", group, False, view=ports)
    for arguments, listener in zip(overloads, listeners, strict=True):
        naming.subscribe("watched", *arguments, listener)
    trial.wait_for_stray_events()
    for listener in listeners:
        trial.events(listener, event_summary)
    naming.getSubscribeServices(view=lambda services: [f"{it['groupName']}/{it['name']}" for it in services])

    trial.case("an instance is replaced")
    register(7432)
    trial.events(listeners[0])
    for listener in listeners[1:]:
        trial.events(listener, event_summary)

    trial.case("the provider disconnects")
    provider.shutDown()
    for listener in listeners:
        trial.events(listener, event_summary)

    trial.case("unsubscribe")
    for arguments, listener in zip(overloads, listeners, strict=True):
        naming.unsubscribe("watched", *arguments, listener)
    naming.registerInstance("watched", HOST, 7433)
    trial.wait_for_stray_events()
    trial.events(listeners[0], event_summary)


def fuzzy_watch(trial: Trial) -> None:
    """`NamingService`: fuzzy watch"""
    naming = trial.client("NamingService")
    provider = trial.client("NamingService")
    group, prefix, suffix, infix = (callback("naming-watch") for _ in range(4))

    trial.case("existing services")
    for service, group_name in (("order-api", "SHOP"), ("stock-api", "SHOP"), ("order-job", "SHOP_EU"), ("order-api", "OTHER")):
        provider.registerInstance(service, group_name, HOST, 7441)
    provider.getAllInstances("order-api", "OTHER", False, view=ports)
    naming.fuzzyWatch("*", "SHOP", group)
    trial.events(group, is_ordered=False)
    naming.fuzzyWatch("order*", "SHOP*", prefix)
    trial.events(prefix, is_ordered=False)
    naming.fuzzyWatchWithServiceKeys("*-api", "*", suffix)
    naming.fuzzyWatchWithServiceKeys("*der*", "*THE*", infix)
    trial.events(suffix, is_ordered=False)
    trial.events(infix, is_ordered=False)

    trial.case("no match")
    naming.fuzzyWatchWithServiceKeys("*", "NONE", callback("naming-watch"))

    trial.case("only a group")
    only_group = callback("naming-watch")
    naming.fuzzyWatch("SHOP", only_group)
    naming.fuzzyWatchWithServiceKeys("OTHER", callback("naming-watch"))
    trial.wait_for_stray_events()
    trial.events(only_group, is_ordered=False)
    naming.cancelFuzzyWatch("SHOP", only_group)

    trial.case("a service is added")
    provider.registerInstance("order-web", "SHOP", HOST, 7442)
    for watcher in (group, prefix, suffix):
        trial.events(watcher)

    trial.case("an instance changes")
    provider.registerInstance("order-web", "SHOP", HOST, 7443)
    trial.wait_for_stray_events()
    trial.events(group)

    trial.case("a service loses its last instance")
    provider.deregisterInstance("stock-api", "SHOP", HOST, 7441)
    provider.getAllInstances("stock-api", "SHOP", False)
    trial.events(group)
    trial.events(suffix)

    trial.case("cancelled")
    naming.cancelFuzzyWatch("*", "SHOP", group)
    naming.cancelFuzzyWatch("order*", "SHOP*", prefix)
    provider.registerInstance("order-new-api", "SHOP", HOST, 7444)
    trial.wait_for_stray_events()
    for watcher in (group, prefix, suffix):
        trial.events(watcher)


def maintain_service(trial: Trial) -> None:
    """`NamingMaintainService`"""
    admin = trial.client("NamingMaintainService")
    naming = trial.client("NamingService")

    def service(threshold: float, owner: str) -> Json:
        return bean("api.naming.pojo.Service", name="e", groupName="SHOP", protectThreshold=threshold, metadata={"owner": owner})

    trial.case("create")
    admin.createService("a")
    admin.createService("b", "SHOP")
    admin.createService("c", "SHOP", 0.5)
    admin.createService("d", "SHOP", 0.5, "CONSUMER.label.zone = PROVIDER.label.zone")
    admin.createService(service(0.25, "ann"), NO_SELECTOR)
    admin.queryService("a")
    admin.queryService("c", "SHOP")
    admin.queryService("e", "SHOP")

    trial.case("update")
    admin.updateService("b", "SHOP", 0.75)
    admin.updateService("c", "SHOP", 0.25, {"owner": "bob"})
    admin.updateService(service(0.5, "cat"), NO_SELECTOR)
    for name in "bce":
        admin.queryService(name, "SHOP")

    trial.case("update an instance")
    naming.registerInstance("live", HOST, 7451)
    naming.registerInstance("live", "SHOP", HOST, 7452)
    admin.updateInstance("live", instance(7451, weight=3.0, metadata={"zone": "east"}))
    admin.updateInstance("live", "SHOP", instance(7452, enabled=False))
    naming.getAllInstances("live", False)
    naming.getAllInstances("live", "SHOP", False)

    trial.case("duplicate")
    admin.createService("a")

    trial.case("service with instances")
    admin.deleteService("live")

    trial.case("missing")
    admin.queryService("missing")
    admin.updateService("missing", "SHOP", 0.5)
    admin.updateInstance("missing", instance(7451))
    admin.deleteService("missing")

    trial.case("delete")
    admin.deleteService("a")
    admin.deleteService("b", "SHOP")
    admin.queryService("a")
    admin.shutDown()
