"""Checks that the proxy names the differences between servers and the missing grants, and nothing else."""

import re
import subprocess
from pathlib import Path

from db_operations.deployment import Proxy
from testkit import TIMEOUT_S, http_request, poll

from .servers import GRANTS, grant_name
from .settings import ISOLATION, VARIABLES
from .trial import Trial

GUIDE = Path(__file__).resolve().parents[2] / "docs/guides/db.md"
# Without replicas and views, the proxy does not need these privileges.
UNUSED_GRANTS = {"REPLICATION CLIENT", "REPLICA MONITOR", "SHOW VIEW"}


def undocumented_grants() -> list[str]:
    """Returns the privileges that the proxy's account has here, but that the guide does not list."""
    section = GUIDE.read_text().split("### Grant privileges to the proxy")[1].split("\n#")[0]
    return [grant_name(privilege) for privilege in GRANTS if grant_name(privilege) not in section]


def run_check(trial: Trial) -> tuple[int, str]:
    command = [trial.deployment.binary, "db", "check", "--connect", trial.deployment.proxies[0].files]
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT_S)
    return result.returncode, result.stdout


def status_warnings(proxy: Proxy) -> str:
    return "\n".join(http_request(proxy.admin, "GET", "/status")[1].get("warnings", []))


def named_variables(text: str) -> set[str]:
    words = set(re.findall(r"\w+", text))
    # MariaDB 10 has an older name for the isolation level, and the proxy may use either.
    if "transaction_isolation" in words:
        words.add(ISOLATION)
    return words & VARIABLES.keys()


def reported_differences(trial: Trial) -> None:
    """`db check --connect`, the log and the status name each uncorrected difference, and no variable that is equal."""
    proxy = trial.random.choice(trial.deployment.proxies)
    required = trial.draw.uncorrected
    allowed = trial.draw.differences | ({"performance_schema"} if trial.draw.hides_lock_waits else set())

    status, output = run_check(trial)
    # The proxy may also report a difference that it corrects.
    is_optional = allowed and not required and status == 1
    trial.expect(f"the exit status of db check, which printed {output!r:.300}", status, int(bool(required or is_optional)))

    warnings = poll(lambda: status_warnings(proxy), lambda text: status != 1 or required <= named_variables(text))
    log = "\n".join(line for line in proxy.log().splitlines() if "WARN" in line)
    for place, text in [("db check", output), ("/status", warnings), ("the log", log)]:
        named = named_variables(text)
        trial.expect(f"differences that {place} omits", required - named, set())
        trial.expect(f"equal variables that {place} names", named - allowed, set())
        trial.expect(f"grants that {place} demands", [line for line in text.splitlines() if "GRANT " in line], [])


def reported_grants(trial: Trial) -> None:
    """`db check --connect` names a grant that one server lacks."""
    unused = UNUSED_GRANTS | ({"XA_RECOVER_ADMIN"} if trial.draw.transaction_type == "LOCAL" else set())
    privilege = trial.random.choice(sorted(GRANTS.keys() - unused))
    shard = trial.random.choice(trial.deployment.shards)

    shard.query(f"REVOKE {privilege} ON {GRANTS[privilege]} FROM app")
    try:
        status, output = run_check(trial)
    finally:
        shard.query(f"GRANT {privilege} ON {GRANTS[privilege]} TO app")

    is_named = any(grant_name(privilege) in line and shard.name in line for line in output.splitlines())
    trial.expect(f"db check without {privilege} on {shard.name} printed {output!r:.300}; status and naming", (status, is_named), (1, True))
