"""A main site without standbys, and with healthy, slow or dead ones at a distant site."""

import concurrent.futures
import contextlib
import itertools
import secrets
import socket
import statistics
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, Self

from namespaces import SUBNET, Host, dropping_packets, start_router
from runner.benchmark import P50_MS, P99_MS, RATE, Benchmark, Run
from runner.processes import options, parse_text
from runner.results import Figure, Figures
from testkit import Node, cluster, eventually

from .delayed_link import limit_bandwidth, start_link

METHOD = """Three voters store 5,000 single messages of 256 B per second for 30 s, and three standbys are a round trip of 30 ms away.
The slow link has a quarter of the bandwidth that the standbys need. The dead standbys are killed after their first complete copy.
The lag is read from the leader's status twice a second. The pause of a switchover is the longest time between two successful sends
through the old leader. All six nodes share the cores and one disk, so standbys that work also slow down the voters here."""

CASES = ["None", "Healthy", "Slow", "Dead"]
ROUND_TRIP_S = 0.03
MESSAGES_PER_S = 5_000
BODY_BYTES = 256
MAIN_NETWORK = "10.9.0.0/26"
STANDBY_NETWORK = "10.9.0.64/26"
MAIN_HOST_NUMBERS = [1, 2, 3]
STANDBY_HOST_NUMBERS = [65, 66, 67]
TOPIC = "load"
# The slow link has this share of the bandwidth that the standbys' copies of the message bodies need.
SLOW_LINK_SHARE = 0.25
SAMPLE_INTERVAL_S = 0.5
PROBE_INTERVAL_S = 0.02
# The load runs for this long before a switchover, and the measurement continues for this long after it.
SWITCHOVER_MARGIN_S = 3
# With small segments, even a short run shows whether the log is truncated. All cases have the default retention.
SETTINGS = f"""
log.level = "warn"
security.allow = ["{SUBNET}"]
wal.segment_bytes = {16 << 20}
mq.open = true
"""


class SiteNode(Node):
    """A node with all roles on its own host."""

    def __init__(self, run: Run, work: Path, host: Host, arguments: list[str]) -> None:
        self.host = host
        settings = f'host = "{host.ip}"\ncluster.token_file = "{work}/token"{SETTINGS}'
        if run.is_quick:
            # Six unoptimised nodes would hold elections.
            settings += "raft.election_timeout_ms = 2000"
        super().__init__(run.program("diwan"), work / host.ip, settings, arguments=arguments, address=f"{host.ip}:8701", admin="127.0.0.1:8790")

    def spawn(self) -> Self:
        with self.host.entered():
            return super().spawn()

    def is_ready(self) -> bool:
        with self.host.entered():
            return super().is_ready()

    def call(self, method: str, path: str, body: object = None) -> Any:
        with self.host.entered():
            return super().call(method, path, body)

    def change_members(self, change: str) -> None:
        result = self.call("POST", f"/cluster/{change}")
        if not result["done"]:
            raise RuntimeError(f"{change} has failed: {result}")

    def disk_mb(self) -> float:
        # `du` reports an error if the node deletes a file meanwhile, but its total is still usable.
        output = subprocess.run(["du", "--summarize", "--block-size=1", self.data], capture_output=True, text=True).stdout
        return int(output.split()[0]) / 1e6

    def queue_log_mb(self) -> float:
        lines = self.get("/metrics").splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith("diwan_mq_log_bytes")) / 1e6


@contextlib.contextmanager
def running_sites(run: Run, main_hosts: list[Host], standby_hosts: list[Host]) -> Iterator[tuple[list[SiteNode], list[SiteNode]]]:
    """Runs a new cluster. The block is entered when each standby has a complete copy."""
    with run.scope(), contextlib.ExitStack() as running:
        work = run.directory()
        (work / "token").touch(0o600)
        (work / "token").write_text(secrets.token_hex(32))

        voters = [SiteNode(run, work, host, []) for host in main_hosts]
        standbys = [running.enter_context(SiteNode(run, work, host, ["--join"]).spawn()) for host in standby_hosts]
        running.enter_context(cluster(voters))
        for node in standbys:
            voters[0].change_members(f"add-standby?peer={node.address}")

        def read_problems() -> list[str]:
            return [problem for node in voters for problem in node.get("/cluster")["troubles"]]

        eventually("the cluster is healthy", read_problems, lambda problems: not problems, interval_s=SAMPLE_INTERVAL_S)
        voters[0].call("PUT", f"/mq/v1/topics/{TOPIC}", {"queues": 8})
        yield voters, standbys


def queue_leader(nodes: list[SiteNode]) -> SiteNode:
    return eventually("the queue has a leader", lambda: [node for node in nodes if node.get("/raft/mq")["leading"]])[0]


def start_load(run: Run, leader: SiteNode, seconds: int) -> "subprocess.Popen[str]":
    shape = options(topic=TOPIC, rate=run.size(MESSAGES_PER_S, quick=50), bytes=BODY_BYTES, batch=1, in_flight=256, seconds=seconds)
    command = [str(run.program("mqload")), *options(broker=f"{leader.host.ip}:10911", pid=leader.pid), *shape]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def measure_load(run: Run, voters: list[SiteNode]) -> Figures:
    """Sends messages to the queue's leader. The status is read in every case, so that its cost is the same in all."""
    leader = queue_leader(voters)
    disks_before_mb = [node.disk_mb() for node in voters]

    lags_ms: list[int] = []
    with start_load(run, leader, run.size(30, quick=2)) as load:
        while load.poll() is None:
            lags_ms += [standby["lag_ms"] for standby in leader.get("/cluster").get("standbys", [])]
            time.sleep(SAMPLE_INTERVAL_S)
        output = load.communicate()[0]

    figures = parse_text(output, "Sends", {"# messages/s": RATE, "p50 # ms": P50_MS, "p99 # ms": P99_MS})
    growths_mb = (node.disk_mb() - before_mb for node, before_mb in zip(voters, disks_before_mb, strict=True))
    figures[Figure("Largest growth of a voter's data", "MB")] = max(growths_mb)
    figures[Figure("Largest log of the queue", "MB")] = max(node.queue_log_mb() for node in voters)
    if lags_ms:
        figures |= {Figure("Lag, median", "ms"): statistics.median(lags_ms), Figure("Lag, maximum", "ms"): max(lags_ms)}
    return figures


def measure_switchover(run: Run, voters: list[SiteNode], standbys: list[SiteNode]) -> Figures:
    """Switches over under load. The pause is the longest time between two sends that succeed through the old leader."""
    leader = queue_leader(voters)

    def switch_over() -> float:
        time.sleep(SWITCHOVER_MARGIN_S)
        started_s = time.monotonic()
        standbys[0].change_members("switchover")
        duration_s = time.monotonic() - started_s

        time.sleep(SWITCHOVER_MARGIN_S)
        return duration_s

    def send() -> float:
        leader.call("POST", f"/mq/v1/topics/{TOPIC}/messages", {"body": "probe"})
        return time.monotonic()

    # mqload exits at its first error, so it cannot measure the pause itself.
    with start_load(run, leader, 10 * SWITCHOVER_MARGIN_S) as load, concurrent.futures.ThreadPoolExecutor() as pool:
        acknowledged_s = [send()]
        switchover = pool.submit(switch_over)
        while not switchover.done():
            time.sleep(PROBE_INTERVAL_S)
            acknowledged_s.append(eventually("a send succeeds", send, interval_s=PROBE_INTERVAL_S, ignore=(OSError,)))
        load.kill()

    pause_s = max(end - start for start, end in itertools.pairwise(acknowledged_s))
    return {Figure("Switchover: pause of writes", "ms"): pause_s * 1000, Figure("Switchover: command", "ms"): switchover.result() * 1000}


def measure_case(run: Run, case: str, main_hosts: list[Host], standby_hosts: list[Host]) -> Figures:
    with running_sites(run, main_hosts, [] if case == "None" else standby_hosts) as (voters, standbys), contextlib.ExitStack() as fault:
        if case == "Slow":
            limit_bandwidth(int(SLOW_LINK_SHARE * MESSAGES_PER_S * BODY_BYTES * len(standbys)))
            fault.callback(limit_bandwidth, None)
        elif case == "Dead":
            # A site that has lost its power does not even close its connections.
            fault.enter_context(dropping_packets(STANDBY_NETWORK, MAIN_NETWORK))
            for node in standbys:
                node.kill()

        figures = measure_load(run, voters)
        if case == "Healthy":
            figures |= measure_switchover(run, voters, standbys)
        return figures


def measure_round_trip_ms(host: Host, other_host: Host) -> float:
    """Returns the median time to open a TCP connection."""
    with other_host.entered():
        listener = socket.create_server((other_host.ip, 0))

    times_s = []
    with listener, host.entered():
        for _ in range(21):
            started_s = time.monotonic()
            socket.create_connection(listener.getsockname(), timeout=5).close()
            times_s.append(time.monotonic() - started_s)
    return statistics.median(times_s) * 1000


def measure(run: Run) -> None:
    start_router()
    start_link(MAIN_NETWORK, STANDBY_NETWORK, ROUND_TRIP_S)
    main_hosts = [Host(number) for number in MAIN_HOST_NUMBERS]
    standby_hosts = [Host(number) for number in STANDBY_HOST_NUMBERS]

    round_trip_ms = measure_round_trip_ms(main_hosts[0], standby_hosts[0])
    if round_trip_ms < ROUND_TRIP_S * 1000:
        raise RuntimeError(f"the link between the sites has a round trip of only {round_trip_ms:.1f} ms")
    run.compare("Standbys", {case: partial(measure_case, run, case, main_hosts, standby_hosts) for case in CASES})


BENCHMARK = Benchmark(METHOD, measure, ["diwan", "mqload"])
