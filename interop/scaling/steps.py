"""What an operator or a failure does to the release. Each step starts and ends with a healthy cluster."""

import contextlib
import functools
import time
from collections.abc import Callable, Iterator, Sequence

from operations.clients.seata import SeataConnection
from testkit import eventually, poll

from .pod import Pod
from .release import INSTANCE, LEASE_S, REPLICAS_MAX, VALUE, Invariant, Release

CORRECT_START = f"read {VALUE} [{INSTANCE}]"
# A node without a leader opens Nacos' ports after 10 s.
LEADERLESS_START_S = 13
# A leader hands a group over after 10 s of imbalance, and checks every 2 s.
BALANCING_S = 14
XID_BYTES_MAX = 64
NACOS_HTTP = 8848
NACOS_GRPC = 9848


def check_xids(release: Release) -> None:
    with contextlib.closing(SeataConnection(release.rng.choice(release.members).host.ip, lambda *_: None)) as connection:
        connection.register_transaction_manager()
        xid = connection.begin(60_000)
        connection.decide(xid, commit=False)
    release.require(Invariant.XA, len(xid) <= XID_BYTES_MAX, f"{xid} has {len(xid)} bytes")


def add_by_command(release: Release) -> None:
    new_pods = _raise_replicas(release, auto_join=False)
    for pod in new_pods:
        eventually(f"{pod} is live", functools.partial(pod.probe, "/livez"), lambda response: response[0] == 200)

    for _ in _during(LEADERLESS_START_S):
        _require_closed(release, Invariant.PORTS, new_pods)
    outsiders = set(new_pods) & set(release.discovery.endpoints())
    release.require(Invariant.SERVICES, not outsiders, f"diwan-discovery leads to {outsiders}")
    _check_starts(release, _start_on_each_endpoint(release))

    with release.applications.starting() as results:
        for pod in new_pods:
            release.rng.choice(release.members).diwan("cluster", "add", pod.member)
            release.members.append(pod)
        release.wait_until_healthy()
    _check_starts(release, results + _start_on_each_endpoint(release))


def add_automatically(release: Release) -> None:
    """The members keep their old settings, because a StatefulSet replaces no pod while another one is not ready."""
    with release.applications.starting() as results:
        release.members += _raise_replicas(release, auto_join=True)
        release.wait_until_healthy()
    _check_starts(release, results + _start_on_each_endpoint(release))


def remove(release: Release) -> None:
    pod = release.members[-1]
    lowered = release.render(len(release.members) - 1, checkVoters="always")
    status, output = release.run_hook(lowered)
    release.require(Invariant.MEMBERS, status == 1 and f"{pod.member} is still a voter" in output, f"the hook exited with {status}: {output}")

    release.members.remove(pod)
    release.rng.choice(release.members).diwan("cluster", "remove", pod.member)
    poll(lambda: not pod.open_ports(release.manifest.client_ports), interval_s=0.2)
    # The Service follows after three probes. Until then, a login can fail.
    _check_starts(release, _start_on_each_endpoint(release), may_fail=True)
    _require_closed(release, Invariant.PORTS, [pod])

    # A restart must neither open the ports nor add the node again.
    pod.kill()
    release.start([pod])
    eventually(f"{pod} is live", lambda: pod.probe("/livez")[0] == 200)
    _check_starts(release, _start_on_each_endpoint(release))
    _require_closed(release, Invariant.PORTS, [pod])

    status, output = release.run_hook(lowered)
    release.require(Invariant.MEMBERS, status == 0 and "include every voter" in output, f"the hook exited with {status}: {output}")
    pod.stop()
    pod.delete_volume()
    release.manifest = release.render(len(release.members))
    release.wait_until_healthy()


def restart_alone(release: Release) -> None:
    """One host returns first after a power failure."""
    for pod in release.members:
        pod.kill()
    first, *others = release.rng.sample(release.members, len(release.members))

    release.start([first])
    eventually(f"{first} serves discovery", lambda: release.list_instances(first) is not None, interval_s=0.3)
    for _ in _during(LEASE_S + 2):
        instances = release.list_instances(first)
        release.require(Invariant.INSTANCES, instances == [INSTANCE], f"{first} lists {instances} without a majority")

    release.start(others)
    release.wait_until_healthy()
    _check_starts(release, _start_on_each_endpoint(release))


def miss_rotation(release: Release) -> None:
    """A node is down while the token changes and while it is removed, so no member can tell it."""
    absent = release.members.pop()
    absent.kill()
    release.members[0].diwan("cluster", "remove", absent.member)

    old_token = release.token
    release.token += "-rotated"
    for pod in release.members:
        pod.kill()
    release.start(release.members)
    absent.start(release.manifest, old_token)
    release.wait_until_healthy()

    response = poll(lambda: str(absent.probe("/readyz")), lambda text: "reject its cluster token" in text, timeout_s=2 * LEADERLESS_START_S)
    release.require(Invariant.TOKEN, "reject its cluster token" in response, f"{absent} reports {response:.200}")
    # A slow host can start the roles before the first rejection arrives.
    poll(lambda: not absent.open_ports(release.manifest.client_ports), timeout_s=LEADERLESS_START_S, interval_s=0.2)
    _require_closed(release, Invariant.TOKEN, [absent])

    absent.stop()
    absent.delete_volume()
    release.manifest = release.render(len(release.members))
    _check_starts(release, _start_on_each_endpoint(release))


def restart_in_turn(release: Release) -> None:
    for pod in reversed(release.members):
        pod.stop()
        release.start([pod])
        eventually(f"{pod} is ready", pod.is_ready, interval_s=0.3)
    release.wait_until_healthy()

    def read_leaders() -> dict[str, list[str]]:
        return {node["node"]: node["leads"] for node in release.members[0].cluster_status()["nodes"]}

    # The busiest node would hand `config` over first.
    busiest = max(read_leaders().items(), key=lambda node: len(node[1]))[0]
    release.members[0].diwan("raft", "transfer-leader", "--config", release.members[0].settings_file, "--group", "config", busiest)
    chosen_at = time.monotonic()

    def is_even(leaders: dict[str, list[str]]) -> bool:
        counts = [len(groups) for groups in leaders.values()]
        return max(counts) - min(counts) <= 1 and time.monotonic() > chosen_at + BALANCING_S

    leaders = poll(read_leaders, is_even, interval_s=1)
    release.require(Invariant.LEADERS, is_even(leaders), f"the leaders are {leaders}")
    release.require(Invariant.LEADERS, "config" in leaders[busiest], f"{busiest} was chosen for config, but the leaders are {leaders}")


def _raise_replicas(release: Release, *, auto_join: bool) -> list[Pod]:
    count = len(release.members)
    replicas = release.rng.randint(count + 1, REPLICAS_MAX)
    release.manifest = release.render(replicas, auto_join=auto_join)

    is_same = release.manifest.pod_template == release.render(count, auto_join=auto_join).pod_template
    release.require(Invariant.MEMBERS, is_same, "raising `replicas` restarts the members")
    release.start(release.pods[count:replicas])
    return release.pods[count:replicas]


def _during(duration_s: float) -> Iterator[None]:
    deadline = time.monotonic() + duration_s
    while time.monotonic() < deadline:
        yield
        time.sleep(0.5)


def _require_closed(release: Release, invariant: Invariant, pods: Sequence[Pod]) -> None:
    for pod in pods:
        ports = pod.open_ports(release.manifest.client_ports)
        release.require(invariant, not ports, f"{pod} accepts connections on {ports}")


def _start_on_each_endpoint(release: Release) -> list[str]:
    """Each application logs in at one endpoint, and reads its configuration from another."""
    results = []
    for turn in range(len(release.discovery.endpoints())):
        release.discovery.turns |= {NACOS_GRPC: turn, NACOS_HTTP: turn + 1}
        results.append(release.applications.start_one())
    return results


def _check_starts(release: Release, results: Sequence[str], *, may_fail: bool = False) -> None:
    wrong = [result for result in results if result != CORRECT_START and not (may_fail and result.startswith("failed"))]
    release.require(Invariant.STARTS, results and not wrong, f"{len(wrong)} of {len(results)} starts: {sorted(set(wrong))}")


GROWING_STEPS: dict[str, Callable[[Release], None]] = {"add-by-command": add_by_command, "add-automatically": add_automatically}
LATER_STEPS: dict[str, Callable[[Release], None]] = {
    "remove": remove,
    "restart-alone": restart_alone,
    "miss-rotation": miss_rotation,
    "restart-in-turn": restart_in_turn,
}
STEPS = GROWING_STEPS | LATER_STEPS
