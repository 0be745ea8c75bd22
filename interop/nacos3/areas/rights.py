"""What users with few permissions may do."""

from ..driver import Json, callback
from ..trial import Trial
from .agents import card
from .config import TIMEOUT_MS
from .locks import lock
from .mcp import NO_TOOLS, server
from .naming import HOST, ports

# The resource below the namespace, and the action.
PERMISSIONS: dict[str, tuple[str, ...]] = {"reader": ("*:*", "r"), "writer": ("*:*", "rw"), "group-writer": ("SHOP:*", "rw"), "stranger": ()}


def succeeds(_value: Json) -> str:
    return "<allowed>"


def limited_users(trial: Trial) -> None:
    """Users who may read a namespace, write it, write one of its groups, or do nothing"""
    trial.case("preparation")
    trial.client("ConfigService").publishConfig("shared", "SHOP", "one")
    trial.client("NamingService").registerInstance("shared", "SHOP", HOST, 7601)
    ai = trial.client("AiService")
    ai.releaseMcpServer(server("shared", "1.0.0"), NO_TOOLS)
    ai.releaseAgentCard(card("shared", "1.0.0"))

    for user, permission in PERMISSIONS.items():
        trial.add_user(user, *permission)
        _try_everything(trial, user)
    _try_everything(trial, None)


def _try_everything(trial: Trial, user: str | None) -> None:
    name = user or "anonymous"
    namespace = trial.namespace

    trial.case(name)
    config = trial.client("ConfigService", user)
    config.getConfig("shared", "SHOP", TIMEOUT_MS)
    config.publishConfig(name, "SHOP", "one")
    config.publishConfig(name, "OTHER", "one")

    naming = trial.client("NamingService", user)
    naming.getAllInstances("shared", "SHOP", False, view=ports)
    naming.registerInstance(name, "SHOP", HOST, 7602)

    ai = trial.client("AiService", user)
    ai.getMcpServer("shared", view=succeeds)
    ai.releaseMcpServer(server(name, "1.0.0"), NO_TOOLS)
    ai.registerMcpServerEndpoint("shared", HOST, 7603)
    ai.getAgentCard("shared", view=succeeds)
    ai.releaseAgentCard(card(name, "1.0.0"))
    ai.registerAgentEndpoint("shared", "1.0.0", HOST, 7604)

    trial.client("LockService", user).lock(lock(f"rights-{name}"))

    # A rejected watch shows only as a timeout, so few users try it.
    if user in ("reader", "stranger"):
        trial.case(f"{name}, fuzzy watch")
        config.fuzzyWatchWithGroupKeys("shared", "SHOP", callback("config-watch"))
        naming.fuzzyWatchWithServiceKeys("shared", "SHOP", callback("naming-watch"))

    trial.case(f"{name}, maintainer client")
    config_admin = trial.client("ConfigMaintainerService", user)
    config_admin.getConfig("shared", "SHOP", namespace, view=succeeds)
    config_admin.updateConfigMetadata("shared", "SHOP", namespace, name, "")
    config_admin.createNamespace(f"rights-{name}", name, "")
    trial.client("NamingMaintainerService", user).listInstances(namespace, "SHOP", "shared", "", False, view=ports)
    ai_admin = trial.client("AiMaintainerService", user)
    ai_admin.listMcpServer(namespace, "shared", 1, 10, view=succeeds)
    ai_admin.getMcpServerDetail(namespace, "shared", "1.0.0", view=succeeds)
    ai_admin.createMcpServer(namespace, f"{name}-local", server(f"{name}-local", "1.0.0", "stdio"), NO_TOOLS, None)
    ai_admin.getAgentCard("shared", namespace, view=succeeds)
    ai_admin.registerAgent(card(f"{name}-admin", "1.0.0"), namespace)
