"""Checks the Spring Boot starter against a node: python3 -m starter DIWAN WORK (shop | RELEASE)."""

import os
import sys
from pathlib import Path

from namespaces import isolated, start_router

from .releases import check_release
from .shop_check import check_shop


def main() -> None:
    if os.getpid() != 1:
        command = isolated([sys.executable, "-u", "-B", "-m", "starter", *sys.argv[1:]])
        os.execvp(command[0], command)

    start_router()
    binary, work, subject = Path(sys.argv[1]).absolute(), Path(sys.argv[2]).absolute(), sys.argv[3]
    work.mkdir(parents=True)
    if subject == "shop":
        check_shop(binary, work)
    else:
        check_release(binary, work, subject)


main()
