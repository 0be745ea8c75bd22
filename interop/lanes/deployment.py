"""The processes of a run: the nodes in one of two layouts, a managed proxy and the applications."""

import base64
import contextlib
import http.client
import json
import os
import secrets
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from namespaces import ROUTER_IP, SUBNET, Host, dropping_packets, start_router
from nat_layout import APPLICATION_TIME_ZONE, BALANCER_IP, NatLayout, ZonedHost
from testkit import LOOPBACK, TIMEOUT_S, Node, Server, http_request

from .model import HTTP_PORT, Instance, Site

LAYOUTS = ("direct", "nat")
REGISTER_MODES = ("instance", "interface", "all")
CONFIGURATION = "lanes.properties"
# The time for which a caller keeps using a list that the node has replaced.
CACHE_S = 1
START_TIMEOUT_S = 3 * TIMEOUT_S
# The accounts. OWNER registers all instances, READER may only read them, and STRANGER registers in another namespace.
OPERATOR = "operator"
OWNER = "owner"
READER = "reader"
STRANGER = "stranger"

_NODE_IP = "10.9.0.1"
_CONSOLE_PORT = 8443
_BUILD = Path(__file__).resolve().parent / "application/target"
_CLASS_ARCHIVE = _BUILD / "classes.jsa"
_JAVA_OPTIONS = ["-Xmx200m", "-Xms64m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]


class Deployment:
    """Its processes run until `running` is closed."""

    def __init__(self, running: contextlib.ExitStack, binary: Path, directory: Path, layout: str, register_mode: str) -> None:
        self._running = running
        self._binary = binary
        self._directory = directory
        self._register_mode = register_mode
        self._password = secrets.token_hex(16)
        self._hosts: dict[Site, ZonedHost] = {}
        self.processes: dict[str, Server] = {}

        self._start_nodes(layout)
        self._create_accounts()

        self.sites = {name: [self._add_site()] for name in ("front-1", "front-2", "back-1")}
        self.sites |= {name: [self._add_site(), self._add_site(), self._add_site(is_mapped=True)] for name in ("back-2", "back-3")}
        self.proxy_address = self._start_proxy()

    def run(self, *arguments: object, stdin: str = "") -> "subprocess.CompletedProcess[str]":
        """Runs the command line on the first node's host."""
        command = [str(word) for word in (self._binary, *arguments, "--request-timeout", f"{TIMEOUT_S:.0f}s")]
        with self._node_host.entered():
            return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def diwan(self, *arguments: object, stdin: str = "") -> str:
        result = self.run(*arguments, stdin=stdin)
        if result.returncode != 0:
            raise OSError(f"diwan {' '.join(map(str, arguments))} failed: {result.stdout}")
        return result.stdout

    def get(self, path: str) -> Any:
        with self._node_host.entered():
            return self._node.get(path)

    def call_hook(self, user: str, target: str, query: str) -> tuple[int, str]:
        """Sends the request of a preStop hook."""
        context = ssl.create_default_context(cafile=self._directory / "certs/ca.pem")
        login = base64.b64encode(f"{user}:{self._password}".encode()).decode()
        with contextlib.closing(http.client.HTTPSConnection(_NODE_IP, _CONSOLE_PORT, timeout=TIMEOUT_S, context=context)) as connection:
            connection.request("POST", f"/instances/{target}/drain?{query}", headers={"Authorization": f"Basic {login}"})
            response = connection.getresponse()
            return response.status, response.read().decode()

    @contextlib.contextmanager
    def disconnected(self, site: Site) -> Iterator[None]:
        with contextlib.ExitStack() as rules:
            for ip in {site.ip, site.registered_ip}:
                rules.enter_context(dropping_packets(ip, SUBNET))
                rules.enter_context(dropping_packets(SUBNET, ip))
            yield

    def archive_classes(self, instance: Instance) -> None:
        """Runs the application once after each build to record its classes, which shortens all later starts."""
        if _CLASS_ARCHIVE.exists():
            return
        recording = _BUILD / f"{secrets.token_hex(4)}.jsa"
        process = self.spawn(instance, f"-XX:ArchiveClassesAtExit={recording}")
        process.wait_until_ready(START_TIMEOUT_S, interval_s=0.3)
        process.stop(START_TIMEOUT_S)
        os.replace(recording, _CLASS_ARCHIVE)

    def spawn(self, instance: Instance, archive_option: str = f"-XX:SharedArchiveFile={_CLASS_ARCHIVE}") -> Server:
        site = instance.site
        properties = [f"-D{name}={value}" for name, value in self._properties(instance).items()]
        class_path = ":".join(map(str, [_BUILD / "application.jar", *sorted(_BUILD.glob("lib/*.jar"))]))
        java = ["java", *_JAVA_OPTIONS, archive_option, "-Xlog:disable", *properties, "com.diwan.interop.lanes.Application"]
        process = Server(
            instance.name,
            self._hosts[site].command(java),
            ready=lambda: http_request(f"{site.ip}:{HTTP_PORT}", "GET", "/back")[0] == 200,
            log_path=self._directory / f"{instance.name}.log",
            cwd=self._directory,
            env=os.environ | {"CLASSPATH": class_path, "DUBBO_IP_TO_REGISTRY": site.registered_ip},
        )
        self.processes[instance.name] = process
        self._running.callback(process.spawn().kill)
        return process

    def _properties(self, instance: Instance) -> dict[str, object]:
        label = f"release={instance.name}"
        login = f"username={OWNER}&password={self._password}"
        properties: dict[str, object] = {
            "user.home": self._directory / f"{instance.name}-{instance.site.ip}",
            "lanes.name": instance.name,
            "server.port": HTTP_PORT,
            "spring.application.name": instance.service,
            "spring.config.import": f"nacos:{CONFIGURATION}",
            "spring.cloud.nacos.server-addr": f"{self._entry_ip}:8848",
            "spring.cloud.nacos.username": OWNER,
            "spring.cloud.nacos.password": self._password,
            "spring.cloud.nacos.discovery.ip": instance.site.registered_ip,
            "spring.cloud.nacos.discovery.metadata.release": instance.name,
            # On a busy host, loading the client's classes can outlast its first registration. It then registers later.
            "spring.cloud.nacos.discovery.fail-fast": "false",
            "spring.cloud.nacos.discovery.graceful-shutdown-wait-time": 0,
            "spring.cloud.loadbalancer.cache.ttl": f"{CACHE_S}s",
            "spring.cloud.loadbalancer.retry.enabled": "false",
            "dubbo.application.name": f"{instance.service}-dubbo",
            "dubbo.application.qos-enable": "false",
            "dubbo.application.register-mode": self._register_mode,
            "dubbo.registry.address": f"nacos://{self._entry_ip}:8848?{login}&delay-notification={CACHE_S * 500}",
            "dubbo.labels": label,
            "dubbo.service.shutdown.wait": 500,
            "sofa.registry": f"{self._entry_ip}:9603",
        }
        if instance.labels_configuration:
            properties["nacos.app.conn.labels"] = label
        return properties

    def _start_nodes(self, layout: str) -> None:
        certificates = self._directory / "certs"
        subprocess.run([self._binary, "cert", "dev", _NODE_IP, "--dir", certificates], check=True, capture_output=True)
        settings = (
            f'console.listen = "0.0.0.0:{_CONSOLE_PORT}"\n'
            f'console.certificate = "{certificates}/{_NODE_IP}.pem"\nconsole.key = "{certificates}/{_NODE_IP}.key"\n'
        )

        if layout == "nat":
            first_node = self._running.enter_context(NatLayout(self._binary, self._directory, settings)).nodes[0]
            self._node: Node = first_node
            self._node_host: Host = first_node.host
            self._entry_ip = BALANCER_IP
            return

        start_router()
        self._node_host = Host(1)
        self._entry_ip = _NODE_IP
        settings += f'host = "{_NODE_IP}"\nconfig.login = true\nsecurity.allow = ["{SUBNET}"]\n'
        log_path = self._directory / "node.log"
        self._node = Node(self._binary, self._directory / "node", settings, address=f"{LOOPBACK}:8701", admin=f"{LOOPBACK}:8790", log_path=log_path)
        with self._node_host.entered():
            self._running.enter_context(self._node)

    def _create_accounts(self) -> None:
        self.diwan("user", "put", OPERATOR, "--role", "operator", stdin=self._password)
        for user, grant in {OWNER: ["public", "--register"], READER: ["public"], STRANGER: ["other", "--register"]}.items():
            self.diwan("user", "put", user, "--role", "none", stdin=self._password)
            self.diwan("user", "grant", user, "--namespace", *grant)

    def _add_site(self, *, is_mapped: bool = False) -> Site:
        # These numbers are in the applications' network of the layout behind NAT.
        number = 64 + len(self._hosts)
        host = ZonedHost(number, APPLICATION_TIME_ZONE)
        site = Site(host.ip, f"{ROUTER_IP.rpartition('.')[0]}.{number + 32}" if is_mapped else host.ip)
        if is_mapped:
            # As in a container with published ports, no interface of the host has the registered address.
            subprocess.run(["ip", "route", "add", site.registered_ip, "via", site.ip], check=True)
            subprocess.run(host.command(["ip", "route", "add", "local", site.registered_ip, "dev", "lo"]), check=True)
        self._hosts[site] = host
        return site

    def _start_proxy(self) -> str:
        site = self._add_site()
        address = f"{site.ip}:{HTTP_PORT}"
        proxy = {"type": "proxy", "config": {"downstream_protocol": "Http1", "router_config_name": "entry"}}
        routes = [{"match": {"prefix": f"/{service}"}, "route": {"cluster_name": service}} for service in ("front", "back")]
        server = {
            "listeners": [{"name": "entry", "address": address, "bind_port": True, "filter_chains": [{"filters": [proxy]}]}],
            "routers": [{"router_config_name": "entry", "virtual_hosts": [{"domains": ["*"], "routers": routes}]}],
        }
        clusters = [{"name": service, "type": "REGISTRY", "service": service} for service in ("front", "back")]
        self.diwan("config", "put", "DIWAN_MESH/entry.yaml", "-", stdin=json.dumps({"servers": [server], "cluster_manager": {"clusters": clusters}}))

        password_file = self._directory / "password"
        password_file.touch(0o600)
        password_file.write_text(self._password)
        login = ["--user", OPERATOR, "--password-file", password_file]
        command = self._hosts[site].command([self._binary, "mesh", "--node", f"{self._entry_ip}:8848", "--group", "entry", *login])
        self._running.enter_context(Server("proxy", command, log_path=self._directory / "proxy.log", cwd=self._directory))
        return address
