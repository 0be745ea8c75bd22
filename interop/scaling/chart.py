"""The objects that Helm renders from the chart."""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

NAMESPACE = "platform"


class Manifest:
    def __init__(self, chart: Path, values: Mapping[str, object]) -> None:
        command = ["helm", "template", "diwan", str(chart), "--namespace", NAMESPACE, "--values", "-"]
        text = subprocess.check_output(command, input=json.dumps(values), text=True)
        # With --local, kubectl only converts YAML to JSON.
        command = ["kubectl", "annotate", "--local", "--filename", "-", "--output", "json", "converted=yes"]
        text = subprocess.check_output(command, input=text, text=True)

        self._objects = []
        while text := text.lstrip():
            rendered, end = json.JSONDecoder().raw_decode(text)
            self._objects += rendered.get("items", [rendered])
            text = text[end:]

    def get(self, kind: str, name: str) -> Any:
        for rendered in self._objects:
            if (rendered["kind"], rendered["metadata"]["name"]) == (kind, name):
                return rendered
        raise LookupError(f"WRONG: the chart has no {kind} {name}")

    @property
    def pod_spec(self) -> Any:
        return self.get("StatefulSet", "diwan")["spec"]["template"]["spec"]

    @property
    def pod_template(self) -> Any:
        """A StatefulSet replaces its pods when this changes."""
        return self.get("StatefulSet", "diwan")["spec"]["template"]

    @property
    def client_ports(self) -> list[int]:
        return [port["port"] for port in self.get("Service", "diwan")["spec"]["ports"]]
