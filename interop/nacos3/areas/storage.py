"""The configurations and services in which a server stores MCP servers and agents."""

import json
from functools import partial

from ..driver import Json
from ..trial import Trial


def record_storage(trial: Trial, config_groups: list[str], service_group: str) -> None:
    def read(path: str, **parameters: Json) -> Json:
        return trial.prepare("GET", f"/v3/admin/{path}", namespaceId=trial.namespace, **parameters)["data"]

    def configurations(group: str) -> Json:
        listed = read("cs/config/list", groupName=group, dataId="", search="accurate", pageNo=1, pageSize=100)["pageItems"]
        details = [read("cs/config", groupName=group, dataId=item["dataId"]) for item in listed]
        return [
            {"dataId": it["dataId"], "type": it["type"], "appName": it["appName"] or None, "tags": it["configTags"] or None}
            | {"content": json.loads(it["content"])}
            for it in details
        ]

    def services() -> Json:
        listed = read("ns/service/list", groupNameParam=service_group, pageNo=1, pageSize=100)["pageItems"]
        instances = {it["name"]: read("ns/instance/list", groupName=service_group, serviceName=it["name"]) for it in listed}
        fields = ("ip", "port", "clusterName", "ephemeral", "metadata")
        # The servers remove an empty service at different times.
        return {name: [{field: it[field] for field in fields} for it in found] for name, found in instances.items() if found}

    for group in config_groups:
        trial.observe(f"configurations in {group}", partial(configurations, group))
    trial.observe(f"instances in {service_group}", services)
