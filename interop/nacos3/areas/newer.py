"""The methods that need a Nacos 3.2 server. Each is called once, with placeholders as its arguments."""

from ..driver import Json, callback
from ..trial import Client, Trial

PARTS = {"skill": "Skill", "prompt": "Prompt", "agentSpec": "AgentSpec", "pipeline": "Pipeline"}


def placeholder(java_type: str) -> Json:
    if java_type.endswith("Listener"):
        return callback("prompt" if "Prompt" in java_type else "agent-spec")
    return {"String": "a", "int": 1, "boolean": True, "Boolean": True, "byte[]": "UEs=", "Map": {"a": "b"}}[java_type]


def nacos_3_2(trial: Trial) -> None:
    """Prompts, skills, agent specifications, pipelines and plugins, which Nacos 3.1 also lacks"""
    signatures = trial.run.driver.send("signatures")

    def call_all(client: Client, interface: str, *words: str) -> None:
        for signature in signatures:
            owner, method, parameters = signature.replace("(", ".").rstrip(")").split(".")
            if owner == interface and (not words or any(word in method for word in words)):
                arguments = [placeholder(java_type) for java_type in parameters.split(", ") if java_type]
                # It matters only that the call fails.
                getattr(client, method)(*arguments, error_view=lambda error: {"class": error["class"]})

    trial.case("not in Nacos 3.1")
    call_all(trial.client("AiService"), "AiService", "Prompt", "Skill", "AgentSpec")
    call_all(trial.client("ConfigMaintainerService"), "CoreMaintainerService", "Plugin")
    admin = trial.client("AiMaintainerService")
    for accessor, name in PARTS.items():
        call_all(admin.part(accessor), f"{name}MaintainerService")
