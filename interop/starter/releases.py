"""Checks each client with one release of Spring Boot. A response has the instance, its mark and its first value."""

import contextlib
import itertools
import signal
import time
from functools import partial
from pathlib import Path

from namespaces import ROUTER_IP
from testkit import eventually, eventually_equal

from .checks import ALICE, MARK, expect, passed, repeating
from .deployment import CACHE_TIME_S, CONFIGURATION, PORTS, Deployment

BASE = "back null base"
FALLBACK = "back next base"
MEMBER = "back-next next gray"


def check_release(binary: Path, work: Path, release: str) -> None:
    with contextlib.ExitStack() as running:
        deployment = Deployment(running, binary, work, release)
        deployment.diwan("config", "put", CONFIGURATION, "-", stdin="check.value=base")
        deployment.start("back", "gateway", "front", "flux")

        check_without_lane(deployment)
        check_lane_without_member(deployment)
        check_member(deployment)
        check_names(deployment)
        check_drain(deployment)
        check_absent_node(deployment)


def paths(deployment: Deployment) -> list[str]:
    clients = ["feign", "restTemplate", "webClient", "async", "dubbo"]
    clients += [] if deployment.release == "boot-2.7" else ["restClient"]
    return ["/back", "/flux", *(f"/front/{client}" for client in clients)]


def wait_for_all(deployment: Deployment, headers: dict[str, str], expected: str) -> None:
    for path in paths(deployment):
        eventually_equal(f"{path} with {headers}", partial(deployment.get, path, headers), expected, interval_s=0.3)


def check_without_lane(deployment: Deployment) -> None:
    wait_for_all(deployment, {}, BASE)
    for path in [*paths(deployment), "/fixed"]:
        expect(f"{path} with a forged mark", deployment.get(path, {"X-Diwan-Lane": "next"}), BASE)
    expect("an invalid mark", deployment.get("/front/feign", {MARK: "No Lane"}, "front"), BASE)
    passed("without a lane, all clients work and the gateway removes a mark")


def check_lane_without_member(deployment: Deployment) -> None:
    rule = ["next", "--member", "version=v2,namespace=public", "--header", "x-user=alice"]
    deployment.diwan("lane", "create", *rule)
    deployment.diwan("config", "put", CONFIGURATION, "-", "--label", "diwan.lane=next", stdin="check.value=gray")
    wait_for_all(deployment, ALICE, FALLBACK)
    for path in ["/fixed", "/front/fixedFeign", "/front/fixedRestTemplate"]:
        expect(f"the mark at the fixed address of {path}", deployment.get(path, ALICE), BASE)

    if deployment.release != "boot-2.7":
        marks = [deployment.get("/flux/thread", headers) for headers in (ALICE, {})]
        expect("the mark that context propagation gives a thread", marks, ["mark next", "mark null"])

    deployment.diwan("lane", "put", *rule, "--strict")
    for path in paths(deployment):
        # The gateway would already fail the request, because the lane has no member of "front" or "flux".
        process = "gateway" if path == "/back" else path.split("/")[1]
        call = partial(deployment.get, path, ALICE | {MARK: "next"}, process)
        eventually(f"{path} fails", call, lambda response: response.startswith("5"), interval_s=0.3)
    deployment.diwan("lane", "put", *rule)
    wait_for_all(deployment, ALICE, FALLBACK)
    passed("without a member, marked calls fall back, or fail in a strict lane")


def check_member(deployment: Deployment) -> None:
    unmarked = itertools.cycle(paths(deployment))
    with repeating(lambda: deployment.get(next(unmarked)), 0.05) as outcomes:
        deployment.start("back-next")
        wait_for_all(deployment, ALICE, MEMBER)
    expect("unmarked calls while the member starts", list(outcomes), [BASE])

    # The alternation would show a mark that stays on a pooled thread.
    for path, _ in itertools.product(paths(deployment), range(20)):
        responses = [deployment.get(path, headers) for headers in (ALICE, {}, {MARK: "next"})]
        expect(f"marked, unmarked and forged calls to {path}", responses, [MEMBER, BASE, BASE])
    passed(f"only marked calls reach the member through {', '.join(paths(deployment))}")

    def errors() -> int:
        return int(deployment.read("lane", "status", "next")["traffic"]["errors"])

    before = errors()
    expect("a member's error", deployment.get("/back/error", ALICE), f"500 {MEMBER}")
    eventually("the status counts the error", lambda: 0 < errors() != before, interval_s=0.5)
    passed("the status has the member's errors")


def check_names(deployment: Deployment) -> None:
    member = deployment.processes["back-next"]
    deployment.diwan("config", "put", CONFIGURATION, "-", "--label", "diwan.lane=next", stdin="check.value=gray\ncheck.other=1")
    eventually("the member refreshes", lambda: "Refresh keys changed" in member.log(), interval_s=0.3)
    expect("the refresh has started a drain", "ShutdownDrain" in member.log(), False)

    instances = {instance["name"]: instance for instance in deployment.read("instance", "list")["instances"]}
    expect("the named instances", set(instances) - {None}, {f"{name.split('-')[0]}-{port}" for name, port in PORTS.items()})

    connections = instances[f"back-{PORTS['back-next']}"]["connections"]
    registrations = [connection["labels"] for connection in connections if connection["kind"] == "registration"]
    expect("the frameworks", {labels["diwan.framework"] for labels in registrations}, {"Spring Cloud", "Dubbo"})
    expect("the number of process IDs", len({labels["diwan.process"] for labels in registrations}), 1)
    has_configuration = any(connection["kind"] == "configuration" for connection in connections)
    expect("the configuration client has the name", has_configuration, True)
    expect("the lane's instances", deployment.read("lane", "status", "next")["instances"], [f"back-{PORTS['back-next']}@{ROUTER_IP}"])
    passed("five processes at one address have their names, also after a refresh")


def check_drain(deployment: Deployment) -> None:
    deployment.diwan("lane", "promote", "next")
    eventually("the member serves the base", lambda: deployment.get("/front/dubbo").startswith("back-next"), interval_s=0.3)

    calls = itertools.cycle(paths(deployment))
    with repeating(lambda: deployment.get(next(calls)).split(" null ")[0], 0.02) as outcomes:
        time.sleep(1)
        started = time.monotonic()
        deployment.processes["back"].stop()
        expect("the stop waits for the cache time", time.monotonic() - started > CACHE_TIME_S, True)
        time.sleep(3)

    expect("the failures during the stop", set(outcomes) - {"back", "back-next"}, set())
    log = deployment.processes["back"].log()
    expect("the drain has finished", f"Drained back-{PORTS['back']}@{ROUTER_IP}" in log, True)
    expect("Dubbo's own hook has run", "Run shutdown hook now" in log, False)
    passed(f"SIGTERM drains the process, and fails none of {outcomes.total()} calls")


def check_absent_node(deployment: Deployment) -> None:
    deployment.processes["flux"].kill()
    deployment.node.kill()
    expect("a call without a node", deployment.get("/front/feign").split()[0], "back-next")

    instance = {"spring.cloud.discovery.client.simple.instances.back[0].uri": f"http://{ROUTER_IP}:{PORTS['back-next']}"}
    deployment.start("flux", properties=instance | {"spring.cloud.loadbalancer.nacos.enabled": "false"})
    expect("a call after a start without a node", deployment.get("/flux", process="flux").split()[0], "back-next")

    flux = deployment.processes["flux"]
    flux.send_signal(signal.SIGTERM)
    eventually("the drain is skipped", lambda: "Stopping without a finished drain" in flux.log(), timeout_s=5)
    eventually("the process exits", lambda: not flux.is_running())
    expect("the warnings about the node", flux.log().count("Cannot read the lanes"), 1)
    passed("an application starts, serves and stops without a node")
