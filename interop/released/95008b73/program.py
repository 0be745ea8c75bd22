"""Runs the frozen program of 95008b73, which checks everything itself. The node is its registry."""
import subprocess
import sys

from released import Node
from testkit import TIMEOUT_S, free_port


def check(program: str, binary: str, root: str) -> list[str]:
    nacos = f"127.0.0.1:{free_port(1000)}"
    settings = f'config = {{ nacos = "{nacos}", apollo = "127.0.0.1:{free_port()}" }}\n'

    with Node(binary, f"{root}/data", settings, roles=["registry", "tx", "saga", "config"]):
        result = subprocess.run([program, f"nacos://{nacos}"], cwd=root, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S)
        passed = [line.removeprefix("ok ") for line in result.stdout.splitlines() if line.startswith("ok ")]
        if result.returncode or passed != ["values", "fastjson2", "statuses", "tags"]:
            sys.exit(f"the program exited with {result.returncode} after {passed}")
    return passed
