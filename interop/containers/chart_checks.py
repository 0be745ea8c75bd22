"""Installs the chart with Helm, and operates the cluster while the Spring shop uses it from another namespace."""

import base64
import functools
import re
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from testkit import TIMEOUT_S, eventually, eventually_equal, is_listening

from .clients import (
    CLUSTER_TOKEN,
    JOB_TOKEN,
    PASSWORD,
    S3_CREDENTIALS,
    S3_HOST,
    USER,
    call_nacos,
    check_console,
    issue_certificates,
    list_instances,
    serving_s3,
)
from .commands import REPOSITORY, CommandError, expect, failing, passed
from .control_plane import ControlPlane, Namespace
from .network import Network, act_as_client
from .remote_shop import RemoteShop
from .runtime import Container, Image
from .workers import DOMAIN, Workers, is_pod_ready, search_domains

CHART = REPOSITORY / "deploy/helm"
NAMESPACE = "platform"
CONSOLE = f"diwan-console.{NAMESPACE}.{DOMAIN}"
PODS = ["diwan-0", "diwan-1", "diwan-2"]
DISCOVERY_PORTS = {8848, 9603}


def address_of(port: int) -> str:
    service = "diwan-discovery" if port in DISCOVERY_PORTS else "diwan"
    return f"{service}.{NAMESPACE}.{DOMAIN}:{port}"


class Release:
    def __init__(self, namespace: Namespace, workers: Workers) -> None:
        self.namespace = namespace
        self.workers = workers

    def node(self, pod: str = "diwan-0") -> Container:
        return self.workers.container(NAMESPACE, pod)

    def change(self, **values: object) -> None:
        self.namespace.helm("upgrade", "diwan", CHART, "--reuse-values", values=values)

    def wait_until_healthy(self) -> Any:
        self.namespace.wait_for_rollout()
        eventually("the cluster is healthy", lambda: self.node().diwan("cluster", "status", "--check"), interval_s=1, ignore=(CommandError,))
        return self.node().query("cluster", "status")


def check(image: Image, network: Network, work: Path) -> None:
    api = ControlPlane(work)
    client = network.add_client_host()
    act_as_client(client, work, search_domains("shop"))
    certificates = work / "certificates"
    diwan = image.root / "diwan"
    issue_certificates(diwan, certificates, CONSOLE, S3_HOST)

    with serving_s3(certificates) as (objects, query), Workers(api, {f"diwan:{image.version}": image}, network, work) as workers, client.entered():
        values = {
            "console": {"tlsSecret": "diwan-console"},
            "backup": {"destination": f"s3://diwan/backups?{query}", "intervalMinutes": 1, "credentialsSecret": "s3"},
            "secrets": {"mounted": ["authority"]},
            "env": [{"name": "SSL_CERT_FILE", "value": "/secrets/authority/ca.pem"}],
            "settings": {"quota": {"open": True}, "cluster": {"leader_zone": "b", "auto_join": True}, "limits": {"cache_bytes_max": 16_777_216}},
            "storage": {"queue": {"size": "20Gi"}},
            "securityContext": {"platformAssignsIds": True},
            "networkPolicy": {"enabled": True},
        }
        release = Release(Namespace(api, NAMESPACE), workers)
        install(release, values, certificates)
        check_addresses(release, diwan, certificates)
        check_zones(release)

        with RemoteShop(diwan, work / "shop", lambda: [release.node(pod) for pod in PODS], address_of) as shop:
            check_shop(release, shop)
        check_minority(release)
        check_restore(release, objects, query)
        check_scaling(release)
        check_external_addresses(release)


def install(release: Release, values: Mapping[str, object], certificates: Path) -> None:
    namespace = release.namespace
    namespace.create_secret("diwan-token", {"token": CLUSTER_TOKEN})
    namespace.create_secret("diwan-job-token", {"token": JOB_TOKEN})
    namespace.create_secret("diwan-admin", {"password": PASSWORD})
    namespace.create_secret("s3", S3_CREDENTIALS)
    namespace.create_secret("authority", {"ca.pem": (certificates / "ca.pem").read_text()})
    namespace.kubectl("create", "secret", "tls", "diwan-console", "--cert", certificates / f"{CONSOLE}.pem", "--key", certificates / f"{CONSOLE}.key")

    notes = namespace.helm("install", "diwan", CHART, values=values)
    release.wait_until_healthy()

    # `kubectl exec` needs a kubelet, so the two halves of the command in the notes run separately.
    command = re.search(r"(get secret .*) \| base64 -d \|\s+kubectl .* exec -i (\S+) -- (.*)", notes)
    assert command, notes
    password = base64.b64decode(namespace.kubectl(*shlex.split(command[1]))).decode()
    release.node(command[2]).execute(*command[3].split(), stdin=password)
    expect("the users", [user["name"] for user in release.node().query("user", "list")["users"]], [USER])
    passed("three pods start under the standard `restricted`, and the notes' command creates the first user")


def check_addresses(release: Release, diwan: Path, certificates: Path) -> None:
    ports = {port["port"] for port in release.namespace.api.get(f"{release.namespace.path}/services/diwan")["spec"]["ports"]}
    expect("the node's ports outside loopback", release.node().exposed_ports(), ports | {8443, 8701, 8791})
    expect("the closed ports of the Service", [port for port in ports if not is_listening(port, f"diwan.{NAMESPACE}")], [])
    check_console(diwan, f"{CONSOLE}:443", certificates / "ca.pem")

    coordinators = [f"{pod}.diwan-nodes.{NAMESPACE}.{DOMAIN}:8091" for pod in PODS]
    eventually_equal("the coordinators", lambda: list_instances(address_of(8848), "seata-server", "SEATA_GROUP"), coordinators, interval_s=1)
    passed(f"the Services reach {len(ports)} client ports and the console, and clients get full DNS names")


def check_zones(release: Release) -> None:
    def zones_of_leaders() -> set[str]:
        return {node["zone"] for node in release.node().query("cluster", "status")["nodes"] if node["leads"]}

    zones = release.node().query("cluster", "status")["zones"]
    expect("the zones that may fail", {zone["zone"]: zone["may_fail"] for zone in zones}, dict.fromkeys("abc", True))
    eventually_equal("the zones of the leaders", zones_of_leaders, {"b"}, interval_s=1)
    passed("the pods are in three zones, and the leaders are in the chosen one")


def evict(namespace: Namespace, pod: str) -> int:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    return namespace.api.request("POST", f"{namespace.path}/pods/{pod}/eviction", eviction)[0]


def check_shop(release: Release, shop: RemoteShop) -> None:
    shop.start()
    shop.check_orders()
    shop.check_other_roles()
    passed("the shop runs in another namespace")

    leader = next(node["node"].split(".")[0] for node in release.node().query("cluster", "status")["nodes"] if node["leads"])
    old_ip = release.node(leader).host.ip
    expect("the eviction of the leader", evict(release.namespace, leader), 201)
    expect("a second eviction", evict(release.namespace, next(pod for pod in PODS if pod != leader)), 429)
    eventually("the pod is replaced", lambda: release.node(leader).host.ip != old_ip)
    release.wait_until_healthy()

    shop.check_orders()
    shop.check_other_roles()
    passed(f"the budget allows one eviction, and the shop continues after {leader} has moved from {old_ip} to {release.node(leader).host.ip}")


def check_minority(release: Release) -> None:
    release.workers.failed_pods = set(PODS[1:])
    eventually("no pod is ready", lambda: not any(map(is_pod_ready, release.namespace.pods().values())), interval_s=1)
    eventually("the main Service has no endpoints", lambda: not is_listening(8848, f"diwan.{NAMESPACE}"), interval_s=1)
    expect("the discovery Service has endpoints", is_listening(8848, f"diwan-discovery.{NAMESPACE}"), False)
    release.change(discovery={"includeUnreadyPods": True})

    # Like a real client, the check retries if the Service sends it to a failed pod.
    nacos = address_of(8848)
    instance = {"serviceName": "late", "ip": "10.9.0.99", "port": "80"}
    eventually_equal("a registration", lambda: call_nacos(nacos, "POST", "ns/instance", None, **instance), (200, "ok"), ignore=(OSError,))
    eventually_equal("the instances", lambda: list_instances(nacos, "late"), ["10.9.0.99:80"], ignore=(OSError,))
    passed("without a majority, the discovery Service can still register and list instances")

    release.change(discovery={"includeUnreadyPods": False})
    release.workers.failed_pods = set()
    release.wait_until_healthy()


def check_restore(release: Release, objects: Mapping[str, bytes], query: str) -> None:
    """Follows the steps in docs/operations/containers.md."""
    namespace = release.namespace
    backups = eventually("two backups exist", lambda: sorted(key for key in objects if key.endswith(".diwan"))[1:], timeout_s=3 * TIMEOUT_S)
    passed("the cluster makes backups in S3")

    source = f"s3://diwan/{backups[-1]}?{query}"
    for candidate, phase in [(source.replace(".diwan", "-missing.diwan"), "Failed"), (source, "Succeeded")]:
        release.change(verifyFrom=candidate)
        namespace.kubectl("wait", "pod/diwan-verify", "--for", f"jsonpath={{.status.phase}}={phase}", f"--timeout={TIMEOUT_S}s")
        release.change(verifyFrom="")
        eventually("the pod is deleted", lambda: "diwan-verify" not in namespace.pods(), interval_s=1)
    passed("a backup is verified while the nodes run")

    namespace.kubectl("delete", "statefulset/diwan")
    eventually("the pods are deleted", lambda: not namespace.pods(), interval_s=1)
    namespace.kubectl("delete", "persistentvolumeclaim", "--selector", "app=diwan")

    release.change(restoreFrom=source)
    namespace.kubectl("wait", "pod/diwan-restore", "--for", "jsonpath={.status.phase}=Succeeded", f"--timeout={TIMEOUT_S}s")

    release.change(restoreFrom="", restoreOptions=[])
    for condition in ["create", "condition=Ready"]:
        namespace.kubectl("wait", "pod/diwan-0", "--for", condition, f"--timeout={TIMEOUT_S}s")
    expect("the number of members", len(release.wait_until_healthy()["nodes"]), len(PODS))
    expect("the shop's configuration", "discount-percent" in release.node(PODS[-1]).diwan("config", "get", "order.yaml"), True)
    passed("a backup is restored into new volumes, and the other pods join without a command")


def check_scaling(release: Release) -> None:
    release.change(replicas=4)
    expect("the number of members", len(release.wait_until_healthy()["nodes"]), 4)
    passed("a new pod joins without a command")

    with failing("pre-upgrade"):
        release.change(replicas=3)
    expect("the reason", "diwan-3.diwan-nodes:8701 is still a voter" in release.workers.outputs["diwan-check"], True)
    expect("the replicas", release.namespace.stateful_set()["spec"]["replicas"], 4)

    release.node().diwan("cluster", "remove", "diwan-3.diwan-nodes:8701")
    eventually_equal("the ports of the removed node", release.node("diwan-3").exposed_ports, {8443, 8701, 8791})
    release.change(replicas=3)
    expect("the number of members", len(release.wait_until_healthy()["nodes"]), 3)
    passed("`replicas` can be lowered only after the node has been removed")


def check_external_addresses(release: Release) -> None:
    """The Services' own names stand in for the names of load balancers."""
    hosts = [f"{pod}-external.{NAMESPACE}.{DOMAIN}" for pod in PODS]
    # A restored node lists its coordinator only with tx.register.
    release.change(external={"pods": [{"host": host} for host in hosts], "sourceRanges": ["10.9.0.0/24"]}, settings={"tx": {"register": True}})
    release.wait_until_healthy()

    coordinators = [f"{host}:8091" for host in hosts]
    for host in hosts:
        read = functools.partial(list_instances, f"{host}:8848", "seata-server", "SEATA_GROUP")
        eventually_equal(f"the coordinators at {host}", read, coordinators, interval_s=1, ignore=(OSError,))
    passed("each pod has an external Service, and sends its clients there")
