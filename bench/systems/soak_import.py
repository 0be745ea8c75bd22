"""The memory that the import of a Nacos dump needs."""

import os
import subprocess
from pathlib import Path

from runner.benchmark import Run
from runner.processes import memory_mib
from runner.results import Figure, Figures

from .soak_clients import CONFIGURATION

ROWS_PER_STATEMENT = 500
MEMORY_MIB_MAX = 256


def write_dump(path: Path, count: int) -> None:
    """Writes `count` configurations, each with one earlier release."""
    content = CONFIGURATION.replace("\n", "\\n")

    with path.open("w") as dump:
        for first in range(0, count, ROWS_PER_STATEMENT):
            numbers = range(first, min(first + ROWS_PER_STATEMENT, count))

            rows = ",".join(f"('service-{number}.properties', 'SHOP', '', '{content}id = {number}')" for number in numbers)
            dump.write(f"INSERT INTO config_info (data_id, group_id, tenant_id, content) VALUES {rows};\n")

            rows = ",".join(f"({number}, 'service-{number}.properties', 'SHOP', '', '{content}', '2024-05-01 08:00:00', 'U')" for number in numbers)
            dump.write(f"INSERT INTO his_config_info (nid, data_id, group_id, tenant_id, content, gmt_modified, op_type) VALUES {rows};\n")


def measure_import(run: Run) -> Figures:
    count = run.size(100_000, quick=100)

    with run.scope():
        directory = run.directory()
        write_dump(directory / "nacos.sql", count)
        node = run.start_node(["config"])

        command = [node.binary, "config", "import", "nacos.sql", "--zone", "UTC", "--admin", node.admin]
        with subprocess.Popen(command, cwd=directory, env=os.environ | {"TMPDIR": str(directory)}) as process:
            _, status, usage = os.wait4(process.pid, 0)

        stored = node.get("/config/v1/items?group=SHOP&limit=1&count=true")["total"]
        if status != 0 or stored != count:
            raise RuntimeError(f"the import has stored {stored} of {count} configurations, and has the wait status {status}")

        node_mib = memory_mib(node.pid, "VmHWM")

    command_mib = usage.ru_maxrss / 1024
    if command_mib > MEMORY_MIB_MAX:
        raise RuntimeError(f"the import needs {command_mib:.0f} MiB, but the migration guide states {MEMORY_MIB_MAX} MiB")
    return {Figure("Peak memory of the command", "MiB"): command_mib, Figure("Peak memory of the node", "MiB"): node_mib}
