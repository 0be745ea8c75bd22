"""Compares the callers' responses with the model, and the node's reports with the callers' responses."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from .callers import Call, Hop
from .deployment import Deployment
from .model import BASE, FAILED, HTTP_PORT, PROTOCOLS, PROVIDER_PORTS, Instance, Lane, Model, Route
from .traffic import Traffic

FAILED_CALL = "a call fails"


@dataclass(frozen=True)
class Disagreement:
    """Two disagreements are equal if they have the same kind and subject."""

    kind: str
    subject: str
    detail: str = field(compare=False)


@dataclass
class Observation:
    model: Model
    calls: dict[Route, list[Call]]
    # The response of each running instance to a direct request, which also a drained one serves.
    descriptions: dict[str, Hop]

    def reached(self, routes: Iterable[Route]) -> set[str]:
        return {hop.instance for route in routes for call in self.calls[route] for hop in call.hops}


def compare_calls(observation: Observation) -> Iterator[Disagreement]:
    model = observation.model
    for route, calls in observation.calls.items():
        expected = model.chains(route)
        last = calls[-1]
        outcomes = f"expected {', '.join(sorted('>'.join(chain) for chain in expected))}"

        if last.chain not in expected:
            is_drained = last.chain[-1] != FAILED and model.is_drained(model.instances[last.chain[-1]])
            kind = FAILED_CALL if last.error else "a drained instance is called" if is_drained else "a call reaches the wrong instance"
            yield Disagreement(kind, str(route), f"{'>'.join(last.chain)} {(last.error or '')[:160]}; {outcomes}")
        elif missing := expected - {call.chain for call in calls}:
            yield Disagreement("an instance gets no calls", str(route), f"none of {len(calls)} calls took {'>'.join(min(missing))}; {outcomes}")

        if route.is_forged and any(call.mark for call in calls):
            yield Disagreement("the proxy passes on a forged mark", str(route), "")


def compare_configurations(observation: Observation) -> Iterator[Disagreement]:
    model = observation.model
    for name, description in observation.descriptions.items():
        instance = model.instances[name]
        expected = {model.values[owner] for owner in model.configuration_owners(instance)}
        if description.value not in expected:
            yield Disagreement("an instance has the wrong configuration", name, f"{description.value}; expected {sorted(expected)}")

        if instance.lane_at_start and not description.value_at_start.startswith(f"{instance.lane_at_start}/"):
            yield Disagreement("a recognisable member starts with the wrong configuration", name, description.value_at_start)


def compare_instance_list(observation: Observation, deployment: Deployment) -> Iterator[Disagreement]:
    model = observation.model
    entries = deployment.get("/instances")["instances"]
    for instance in model.instances.values():
        entry = entry_of(instance, entries)
        ports = registered_ports(instance, entries)
        expected_ports = set(PROVIDER_PORTS if instance.service == "back" else [HTTP_PORT]) if instance.is_running else set()
        if ports != expected_ports:
            detail = f"the ports {sorted(ports)}; expected {sorted(expected_ports)}"
            yield Disagreement("the instance list has the wrong registrations", instance.name, detail)
        if not instance.is_running or not entry:
            continue

        state = (entry.get("drain") or {}).get("state")
        if state not in (["drained"] if model.is_drained(instance) else [None]):
            yield Disagreement("the instance list has the wrong drain", instance.name, f"the state is {state}")

        lane = model.lane_of(instance)
        lane_names = [None] if lane is None else [lane.name] if lane.state == "active" else [None, lane.name]
        if entry["lane"] not in lane_names:
            yield Disagreement("the instance list has the wrong lane", instance.name, f"{entry['lane']}; expected {lane_names}")


def entry_of(instance: Instance, entries: list[Any]) -> Any:
    return next((entry for entry in entries if entry["host"] == instance.site.registered_ip), None)


def registered_ports(instance: Instance, entries: list[Any]) -> set[int]:
    connections = (entry_of(instance, entries) or {}).get("connections", [])
    return {connection["port"] for connection in connections if connection["kind"] == "registration"}


def compare_lanes(observation: Observation, deployment: Deployment, traffic: Traffic) -> Iterator[Disagreement]:
    for lane in observation.model.lanes.values():
        status = deployment.get(f"/lanes/{lane.name}")
        if status["record"]["state"] != lane.state:
            yield Disagreement("a lane has the wrong state", lane.name, status["record"]["state"])

        # A node that cannot join the connections of a mapped process lists it under both addresses.
        members = observation.model.members(lane)
        required = {member.site.registered_ip for member in members}
        if not required <= set(status["instances"]) <= required | {member.site.ip for member in members}:
            yield Disagreement("a lane's status has the wrong members", lane.name, f"{status['instances']}; expected {sorted(required)}")

        if lane.state == "active":
            yield from _compare_figures(lane, status, traffic)
            yield from _compare_warnings(observation, lane, status["warnings"])


def _compare_figures(lane: Lane, status: Any, traffic: Traffic) -> Iterator[Disagreement]:
    figures = [(lane.name, "traffic", name) for name in ("requests", "errors", "fallbacks")]
    figures += [(BASE, "base_traffic", name) for name in ("requests", "errors")]
    for owner, part, name in figures:
        count = status[part].get(name, 0)
        least, most = traffic.bounds((owner, name))
        if not least <= count <= most:
            kind = f"a lane's status counts too {'few' if count < least else 'many'} in {part}.{name}"
            yield Disagreement(kind, lane.name, f"{count}; the callers saw {least} to {most}")


def _compare_warnings(observation: Observation, lane: Lane, warnings: list[str]) -> Iterator[Disagreement]:
    def is_warned(phrase: str) -> bool:
        return any(phrase in warning for warning in warnings)

    # No node scrapes the proxy, so the condition never has data.
    if is_warned("no data") != lane.has_abort_condition:
        yield Disagreement("a lane's status is wrong about the abort condition's data", lane.name, f"the warnings are {warnings}")

    model = observation.model
    members = model.members(lane)
    descriptions = [observation.descriptions[member.name] for member in members if member.name in observation.descriptions]
    if lane.has_gray_release and not is_warned("configuration"):
        for description in descriptions:
            if not description.value.startswith(f"{lane.name}/"):
                yield Disagreement("a member lacks the lane's configuration without a warning", description.instance, description.value)
            elif not description.value_at_start.startswith(f"{lane.name}/"):
                kind = "a member has started with another configuration without a warning"
                yield Disagreement(kind, description.instance, description.value_at_start)
    if is_warned("configuration") and all(member.lane_at_start == lane.name and not member.site.is_mapped for member in members):
        yield Disagreement("a lane's status warns about a correct configuration", lane.name, f"the warnings are {warnings}")

    if model.is_behind_nat and any(member.service == "front" for member in members) and not is_warned("SOFA"):
        yield Disagreement("a member's SOFARPC calls go to the base without a warning", lane.name, f"the warnings are {warnings}")

    # While all members are drained too, the warning is true but not required.
    is_base_empty = not _providers(observation.reached([Route("front-1", "spring")]))
    if is_warned("the base has no instance") != is_base_empty and (model.pool("back", lane.name) or not is_base_empty):
        yield Disagreement("a lane's status is wrong about the base's instances", lane.name, f"the warnings are {warnings}")


def compare_services(observation: Observation, deployment: Deployment) -> Iterator[Disagreement]:
    """A service's count may include the members of active lanes, but no instance that all callers avoid."""
    in_base = _providers(observation.reached(Route("front-1", protocol) for protocol in PROTOCOLS))
    anywhere = _providers(observation.reached(observation.calls))

    for service in deployment.get("/registry/v1/catalog")["services"]:
        is_provided = service["instances"] and (service["name"].startswith("back") or "Backend" in service["name"])
        if is_provided and not len(in_base) <= service["healthy"] <= len(anywhere):
            detail = f"{service['healthy']} are healthy; the callers reach {sorted(anywhere)}"
            yield Disagreement("a service has the wrong count", service["name"], detail)

    unavailable = [service["name"] for service in deployment.get("/overview")["unavailable_services"]["items"]]
    if in_base and unavailable:
        yield Disagreement("the overview reports a service that works", "back", f"{unavailable}; the callers reach {sorted(in_base)}")
    if not anywhere and "back" not in unavailable:
        yield Disagreement("the overview misses a service that no caller reaches", "back", f"it reports {unavailable}")


def _providers(names: set[str]) -> set[str]:
    return {name for name in names if name.startswith("back")}
