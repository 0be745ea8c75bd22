"""One node and the roles of application/. All share one address, so only their names tell them apart."""

import contextlib
import json
import os
import re
import secrets
import socket
import subprocess
from pathlib import Path
from typing import Any

from namespaces import ROUTER_IP, SUBNET
from testkit import LOOPBACK, TIMEOUT_S, Node, Server, http_request

from .checks import STARTER_JAR

PORTS = {"gateway": 8001, "front": 8002, "flux": 8003, "back": 8004, "back-next": 8005}
CONFIGURATION = "check.properties"
START_TIMEOUT_S = 5 * TIMEOUT_S
# It is longer than the 10 s after which Dubbo's own shutdown hook would stop the provider.
CACHE_TIME_S = 12

# Each release also tests other settings.
_SETTINGS: dict[str, dict[str, str]] = {
    "boot-2.7": {"dubbo.application.register-mode": "interface", "feign.circuitbreaker.enabled": "true"},
    "boot-3": {
        "dubbo.application.register-mode": "all",
        "spring.cloud.loadbalancer.nacos.enabled": "true",
        "spring.cloud.loadbalancer.retry.enabled": "false",
    },
    "boot-4": {"dubbo.application.register-mode": "instance"},
}
_BOOTSTRAP_RELEASES = ("boot-2.7", "boot-3")
_TEAM_BALANCER = ("boot-4", "front")
# The libraries that each role does not have.
_SERVLET_JARS = "tomcat|webmvc|servlet|dubbo|openfeign|nacos-config"
_OMITTED_JARS = {
    "gateway": f"{_SERVLET_JARS}|context-propagation",
    "flux": f"{_SERVLET_JARS}|gateway",
    "front": "gateway|nacos-config|context-propagation",
    "back": "gateway|openfeign|resilience4j|context-propagation",
}
_JAVA_OPTIONS = ["-Xmx256m", "-Xss512k", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]


class Deployment:
    """Its processes run until `running` is closed."""

    def __init__(self, running: contextlib.ExitStack, binary: Path, work: Path, release: str) -> None:
        self._running = running
        self._binary = binary
        self._work = work
        self._password = secrets.token_hex(16)
        self.release = release
        self.processes: dict[str, Server] = {}

        (work / "hosts").write_text(f"{ROUTER_IP} {socket.gethostname()}\n{LOOPBACK} localhost\n")
        settings = f'host = "{ROUTER_IP}"\nconfig.login = true\nsecurity.allow = ["{SUBNET}"]\n'
        self.node = Node(binary, work / "node", settings, address=f"{LOOPBACK}:8701", admin=f"{LOOPBACK}:8790", log_path=work / "node.log")
        running.enter_context(self.node)
        self.diwan("user", "put", "application", "--role", "none", stdin=self._password)
        self.diwan("user", "grant", "application", "--namespace", "public", "--register")

    def diwan(self, *arguments: str, stdin: str = "") -> str:
        command = [str(self._binary), *arguments, "--request-timeout", f"{TIMEOUT_S:.0f}s"]
        result = subprocess.run(command, input=stdin, capture_output=True, text=True)
        if result.returncode != 0:
            raise OSError(f"diwan {' '.join(arguments)} failed: {result.stdout}{result.stderr}")
        return result.stdout

    def read(self, *arguments: str) -> Any:
        return json.loads(self.diwan(*arguments, "--json"))

    def get(self, path: str, headers: dict[str, str] | None = None, process: str = "gateway") -> str:
        """Returns the body, after the status unless that is 200."""
        status, body = http_request(f"{ROUTER_IP}:{PORTS[process]}", "GET", path, headers=headers)
        return str(body) if status == 200 else f"{status} {body}"

    def start(self, *names: str, properties: dict[str, str] | None = None) -> None:
        for name in names:
            self.processes[name] = self._create_process(name, properties or {})
            self._running.enter_context(self.processes[name].spawn())
        for name in names:
            self.processes[name].wait_until_ready(START_TIMEOUT_S, interval_s=0.5)

    def _create_process(self, name: str, overrides: dict[str, str]) -> Server:
        role = name.split("-")[0]
        uses_bootstrap = role == "back" and self.release in _BOOTSTRAP_RELEASES
        properties = self._properties(name, role) | overrides
        # Since 2023.0.3, Spring Cloud Alibaba also needs the import in bootstrap.properties.
        if role == "back" and self.release != "boot-2.7":
            properties["spring.config.import"] = f"nacos:{CONFIGURATION}"

        # Unlike system properties, those in a file are not yet in the environment when Spring imports from Nacos.
        directory = self._work / name
        directory.mkdir(exist_ok=True)
        file = directory / ("bootstrap.properties" if uses_bootstrap else "application.properties")
        file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))

        build = Path(__file__).resolve().parent / "application/target" / self.release
        omitted = _OMITTED_JARS[role] + ("" if uses_bootstrap else "|starter-bootstrap")
        jars = [jar for jar in sorted(build.glob("lib/*.jar")) if not re.search(omitted, jar.name)]
        if (self.release, name) == ("boot-2.7", "back-next"):
            # The release's own Nacos client cannot send labels.
            newer = [jar for jar in sorted(build.parent.glob("boot-3/lib/*.jar")) if jar.name.startswith(("nacos-", "micrometer-"))]
            jars = [*newer, *(jar for jar in jars if not jar.name.startswith("nacos-"))]
        profiles = role + (",team-balancer" if (self.release, name) == _TEAM_BALANCER else "")
        options = [f"-Duser.home={directory}", f"-Djdk.net.hosts.file={self._work}/hosts", f"-Dspring.profiles.active={profiles}"]

        log_path = directory / "output.log"
        log_path.write_text("")
        return Server(
            name,
            ["java", *_JAVA_OPTIONS, *options, "com.diwan.interop.starter.Application"],
            ready=lambda: "Started Application in" in log_path.read_text(errors="replace") and self.get("/", process=name),
            log_path=log_path,
            cwd=directory,
            env=os.environ | {"CLASSPATH": ":".join(map(str, [build / "classes", STARTER_JAR, *jars]))},
        )

    def _properties(self, name: str, role: str) -> dict[str, str]:
        return _SETTINGS[self.release] | {
            "check.name": name,
            "check.url": f"http://{ROUTER_IP}:{PORTS['back']}",
            "diwan.drain.cache-time": f"{CACHE_TIME_S}s",
            "server.port": str(PORTS[name]),
            "spring.application.name": role,
            "spring.cloud.compatibility-verifier.enabled": "false",
            "spring.cloud.nacos.server-addr": ROUTER_IP + ":8848",
            "spring.cloud.nacos.username": "application",
            "spring.cloud.nacos.password": self._password,
            "spring.cloud.nacos.config.name": CONFIGURATION,
            "spring.cloud.nacos.discovery.ip": ROUTER_IP,
            "spring.cloud.nacos.discovery.metadata.version": "v2" if name == "back-next" else "v1",
            # On a busy host, loading the client's classes can outlast its first registration. It then registers later.
            "spring.cloud.nacos.discovery.fail-fast": "false",
            "spring.cloud.nacos.discovery.graceful-shutdown-wait-time": "0",
            "spring.cloud.openfeign.circuitbreaker.enabled": "true",
            "spring.reactor.context-propagation": "auto" if role == "flux" else "limited",
            "spring.task.execution.pool.core-size": "1",
            "dubbo.application.name": f"{role}-dubbo",
            "dubbo.application.qos-enable": "false",
            "dubbo.protocol.name": "dubbo",
            "dubbo.protocol.port": str(PORTS[name] + 12_000),
            "dubbo.provider.warmup": "1",
            "dubbo.scan.base-packages": "com.diwan.interop.starter",
            "dubbo.registry.address": f"nacos://{ROUTER_IP}:8848?username=application&password={self._password}",
        }
