"""The promises of docs/reference/lanes.md and docs/guides/drain.md: the instances that each kind of call reaches."""

from dataclasses import dataclass, field
from typing import Literal

BASE = "base"
# The last hop of a call that no instance has served.
FAILED = "failed"
PROTOCOLS = ("spring", "dubbo", "sofarpc")
HTTP_PORT = 8080
PROVIDER_PORTS = (HTTP_PORT, 20880, 12200)

# The names of the instances that have served one call, in order.
Chain = tuple[str, ...]


@dataclass(frozen=True)
class Site:
    """A host. A process there connects from `ip`, and registers `registered_ip`."""

    ip: str
    registered_ip: str

    @property
    def is_mapped(self) -> bool:
        return self.ip != self.registered_ip


@dataclass
class Instance:
    name: str
    site: Site
    is_running: bool = False
    # Whether the configuration client has the label that the registrations have.
    labels_configuration: bool = False
    # The lane that the node could recognise when the process first read its configuration.
    lane_at_start: str | None = None

    @property
    def service(self) -> str:
        return self.name.partition("-")[0]


@dataclass(frozen=True)
class Selector:
    kind: Literal["address", "port", "label"]
    instance: str
    site: Site

    def matches(self, instance: Instance) -> bool:
        return instance.name == self.instance and (self.kind == "label" or instance.site == self.site)

    def __str__(self) -> str:
        ip = self.site.registered_ip
        return {"address": ip, "port": f"{ip}:{HTTP_PORT}", "label": f"release={self.instance}"}[self.kind]


@dataclass
class Lane:
    name: str
    selectors: list[Selector]
    is_strict: bool
    has_abort_condition: bool
    has_gray_release: bool
    state: Literal["active", "promoted", "aborted"] = "active"


@dataclass
class Drain:
    target: str
    is_held: bool
    # After a power loss, the node cannot tell a new process from one that reconnects.
    has_lost_power: bool = False


@dataclass(frozen=True)
class Route:
    """A kind of call. `caller` is an instance of front, or `proxy`, whose `target` is a service instead of a protocol."""

    caller: str
    target: str
    lane: str | None = None
    # Whether the client sends the lane's header itself, which the proxy must remove.
    is_forged: bool = False

    def __str__(self) -> str:
        mark = f" with {'a forged' if self.is_forged else 'the'} mark {self.lane}" if self.lane else ""
        return f"{self.caller}/{self.target}{mark}"


@dataclass
class Model:
    instances: dict[str, Instance]
    is_behind_nat: bool = False
    lanes: dict[str, Lane] = field(default_factory=dict)
    drains: dict[Site, Drain] = field(default_factory=dict)
    # The current value of the configuration for the base, and for each lane with a gray release.
    values: dict[str, str] = field(default_factory=dict)

    def running(self, service: str | None = None) -> list[Instance]:
        return [instance for instance in self.instances.values() if instance.is_running and service in (None, instance.service)]

    def selector_of(self, instance: Instance) -> Selector | None:
        return next((selector for lane in self.lanes.values() for selector in lane.selectors if selector.matches(instance)), None)

    def lane_of(self, instance: Instance) -> Lane | None:
        selector = self.selector_of(instance)
        return next((lane for lane in self.lanes.values() if selector in lane.selectors), None)

    def members(self, lane: Lane) -> list[Instance]:
        return [instance for instance in self.running() if self.lane_of(instance) is lane]

    def is_drained(self, instance: Instance) -> bool:
        return instance.site in self.drains

    def pool_of(self, instance: Instance) -> str | None:
        """Returns the lane whose calls the instance serves, BASE, or None if it serves no calls."""
        lane = self.lane_of(instance)
        if self.is_drained(instance) or lane and lane.state == "aborted":
            return None
        return lane.name if lane and lane.state == "active" else BASE

    def pool(self, service: str, name: str) -> set[str]:
        return {instance.name for instance in self.running(service) if self.pool_of(instance) == name}

    def targets(self, service: str, lane: Lane | None) -> set[str]:
        """Returns the instances that serve the calls of a lane, or of the base."""
        if lane is None or lane.state != "active":
            return self.pool(service, BASE)
        members = self.pool(service, lane.name)
        return members if members or lane.is_strict else self.pool(service, BASE)

    def routes(self) -> list[Route]:
        routes = [Route(caller.name, protocol) for caller in self.running("front") for protocol in PROTOCOLS]
        routes += [Route("proxy", "back"), Route("proxy", "front")]
        for lane in self.lanes:
            routes += [Route("front-1", "dubbo", lane), Route("proxy", "back", lane), Route("proxy", "front", lane)]
            routes.append(Route("proxy", "back", lane, is_forged=True))
        return routes

    def chains(self, route: Route) -> set[Chain]:
        """Returns the outcomes of a route. Each of them must occur, and no other."""
        lane = None if route.is_forged else self.lanes.get(route.lane or "")
        # SOFARPC's subscribers report no address, so behind NAT they all belong to the base.
        if route.target == "sofarpc" and self.is_behind_nat:
            return {(route.caller, name) for name in self.pool("back", BASE) or {FAILED}}
        if route.caller != "proxy":
            return self._chains_from(route.caller, lane)

        targets = self.targets(route.target, lane)
        if route.target == "front" and targets:
            return {chain for front in targets for chain in self._chains_from(front, None)}
        return {(name,) for name in targets or {FAILED}}

    def _chains_from(self, caller: str, mark: Lane | None) -> set[Chain]:
        # A Dubbo consumer in the base sees no lane of a service that has no provider in the base.
        if mark and not self.pool("back", BASE):
            return {(caller, FAILED)}
        targets = self.targets("back", mark or self.lane_of(self.instances[caller]))
        return {(caller, name) for name in targets or {FAILED}}

    def excluded(self, route: Route) -> set[str]:
        """Returns the providers that a route must not reach even while they start, stop or reconnect."""
        providers = [instance for instance in self.instances.values() if instance.service == "back"]
        names = {instance.name for instance in providers if self.is_drained(instance)}

        is_base_call = (route.lane is None or route.is_forged) and (route.caller == "front-1" or route.target == "back")
        # Dubbo sends unmarked calls into a lane while the base's last provider is dead but still listed.
        if is_base_call and (route.target != "dubbo" or self.pool("back", BASE)):
            for instance in providers:
                selector = self.selector_of(instance)
                # A port selects the process only after that port has been registered.
                if selector and selector.kind != "port" and self.pool_of(instance) != BASE:
                    names.add(instance.name)
        return names

    def configuration_owners(self, instance: Instance) -> set[str]:
        """Returns the lanes, or BASE, whose current value the instance may have."""
        lane = self.lane_of(instance)
        if lane is None or not lane.has_gray_release:
            return {BASE}
        # The guide leaves the first case open. In the second, the lane's status must warn about the base's value.
        if lane.state == "aborted" or instance.site.is_mapped:
            return {BASE, lane.name}
        return {lane.name}
