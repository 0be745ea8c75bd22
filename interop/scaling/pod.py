"""A pod as a process in its own network namespace. Directories stand in for its volumes."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

from namespaces import Host
from testkit import TIMEOUT_S, Server, http_request, is_listening

from .chart import NAMESPACE, Manifest

PROBE_PORT = 8791


class Sandbox:
    """The command, variables and files of a container, with its mount points below `root`."""

    def __init__(self, name: str, spec: Any, manifest: Manifest, root: Path, token: str) -> None:
        (container,) = spec["containers"]
        self._root = root
        self._mount_paths = [mount["mountPath"] for mount in container["volumeMounts"]]

        self.environment: dict[str, str] = {}
        fields = {"metadata.name": name, "metadata.namespace": NAMESPACE}
        for variable in container.get("env", []):
            if "value" in variable:
                self.environment[variable["name"]] = self._expand(variable["value"])
            elif field := variable["valueFrom"].get("fieldRef"):
                self.environment[variable["name"]] = fields.get(field["fieldPath"], "")
            else:
                self.environment[variable["name"]] = f"secret-of-{variable['name']}"
        self.arguments = [self._relocate(self._expand(argument)) for argument in container["args"]]

        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in container["volumeMounts"]:
            directory = root / mount["mountPath"].lstrip("/")
            directory.mkdir(parents=True, exist_ok=True)
            volume = volumes.get(mount["name"], {})
            if "configMap" in volume:
                for file, text in manifest.get("ConfigMap", volume["configMap"]["name"])["data"].items():
                    (directory / file).write_text(self._relocate(text))
            elif "secret" in volume:
                (directory / "token").touch(0o600)
                (directory / "token").write_text(token)

    def _expand(self, text: str) -> str:
        return re.sub(r"\$\((\w+)\)", lambda match: self.environment[match[1]], text)

    def _relocate(self, text: str) -> str:
        pattern = "|".join(map(re.escape, self._mount_paths))
        return re.sub(rf"(?<![\w/])({pattern})\b", lambda match: f"{self._root}{match[1]}", text)


class Pod:
    def __init__(self, ordinal: int, binary: Path, volumes: Path, logs: Path) -> None:
        self.name = f"diwan-{ordinal}"
        self.member = f"{self.name}.diwan-nodes:8701"
        self.host = Host(ordinal + 1)
        self._binary = binary
        self._root = volumes / self.name
        self.settings_file = str(self._root / "etc/diwan/diwan.toml")
        self._log_path = logs / f"{self.name}.log"
        self._server: Server | None = None

    def __repr__(self) -> str:
        return self.name

    @property
    def exists(self) -> bool:
        return self._server is not None

    def start(self, manifest: Manifest, token: str) -> None:
        sandbox = Sandbox(self.name, manifest.pod_spec, manifest, self._root, token)
        with self.host.entered():
            self._server = Server(self.name, [self._binary, *sandbox.arguments], log_path=self._log_path, env=sandbox.environment).spawn()

    def stop(self) -> None:
        assert self._server
        self._server.stop()
        self._server = None

    def kill(self) -> None:
        assert self._server
        self._server.kill()
        self._server = None

    def delete_volume(self) -> None:
        shutil.rmtree(self._root)

    def probe(self, path: str) -> tuple[int, Any]:
        """Returns the status and the body, or 0 and the error."""
        try:
            return http_request(f"{self.host.ip}:{PROBE_PORT}", "GET", path, timeout_s=10)
        except OSError as error:
            return 0, error

    def is_ready(self) -> bool:
        return self.probe("/readyz")[0] == 200

    def open_ports(self, ports: list[int]) -> list[int]:
        return [port for port in ports if is_listening(port, self.host.ip)]

    def diwan(self, *arguments: str, stdin: str = "") -> str:
        """Runs a command as `kubectl exec` does. Raises an OSError if it fails."""
        with self.host.entered():
            result = subprocess.run([self._binary, *arguments], input=stdin, capture_output=True, text=True, timeout=3 * TIMEOUT_S, env={})
        if result.returncode:
            raise OSError(f"diwan {' '.join(arguments)} on {self} exited with {result.returncode}: {result.stdout}{result.stderr}")
        return result.stdout

    def cluster_status(self) -> Any:
        return json.loads(self.diwan("cluster", "status", "--json"))
