"""Runs child processes so that they end when `bench/run` is interrupted.

Each child has its own session. Ctrl-C therefore reaches only this process, which ends the child.
"""

import contextlib
import os
import select
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Interrupted(BaseException):
    def __init__(self, number: int) -> None:
        super().__init__(f"interrupted by {signal.Signals(number).name}")
        self.exit_code = 128 + number


def raise_on_stop_signals() -> None:
    def interrupt(number: int, _frame: object) -> None:
        # A second signal must not abort the cleanup.
        for stop_signal in STOP_SIGNALS:
            signal.signal(stop_signal, signal.SIG_IGN)
        raise Interrupted(number)

    for stop_signal in STOP_SIGNALS:
        # `nohup` ignores SIGHUP, so that the run survives its terminal.
        if signal.getsignal(stop_signal) != signal.SIG_IGN:
            signal.signal(stop_signal, interrupt)


def run_command(command: Sequence[str | Path], cwd: Path | None = None) -> None:
    """Runs an installer or a compiler, and raises `CalledProcessError` if it fails."""
    with subprocess.Popen(command, cwd=cwd, start_new_session=True) as child:
        try:
            child.wait()
        except Interrupted:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGTERM)
            raise

    if child.returncode != 0:
        raise subprocess.CalledProcessError(child.returncode, command)


def run_isolated(command: Sequence[str]) -> bool:
    """Runs a command in new namespaces, and returns whether it succeeded."""
    user = [] if os.geteuid() == 0 else ["--map-root-user"]
    namespaces = ["unshare", *user, "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]

    # With `setpriv`, the servers also end if this process receives SIGKILL.
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *namespaces, *command], start_new_session=True) as unshare:
        try:
            return unshare.wait() == 0
        except Interrupted:
            kill_namespace(unshare.pid)
            raise


def kill_namespace(unshare_pid: int) -> None:
    """Returns when all processes of the namespace have exited, so that none still writes data."""
    children = subprocess.run(["pgrep", "--parent", str(unshare_pid)], capture_output=True, text=True).stdout.split()
    with contextlib.suppress(ProcessLookupError):
        os.killpg(unshare_pid, signal.SIGKILL)

    # The first process of a PID namespace exits only after all the others.
    for pid in children:
        with contextlib.suppress(ProcessLookupError), open(os.pidfd_open(int(pid))) as process:
            select.select([process], [], [])
