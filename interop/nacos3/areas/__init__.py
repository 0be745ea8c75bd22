"""The scenarios. The docstring of each function is its description in the table."""

from collections.abc import Callable

from ..trial import Trial
from . import agents, config, core, locks, mcp, mcp_python, naming, naming_admin, newer, rights

AREAS: dict[str, Callable[[Trial], None]] = {
    "config": config.client,
    "config-watch": config.fuzzy_watch,
    "config-admin": config.maintainer,
    "naming": naming.client,
    "naming-watch": naming.fuzzy_watch,
    "naming-maintain": naming.maintain_service,
    "naming-admin": naming_admin.maintainer,
    "core-admin": core.maintainer,
    "health": core.health_routes,
    "lock": locks.client,
    "mcp": mcp.client,
    "mcp-admin": mcp.maintainer,
    "mcp-http": mcp.routes,
    "mcp-python": mcp_python.wrapper,
    "mcp-spring": mcp.spring_ai_alibaba,
    "agent": agents.client,
    "agent-admin": agents.maintainer,
    "agent-http": agents.routes,
    "rights": rights.limited_users,
    "newer": newer.nacos_3_2,
}
