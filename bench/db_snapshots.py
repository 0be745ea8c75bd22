#!/usr/bin/env python3
"""Measures for how long a consistent snapshot at one database proxy pauses the transfers of another, on four shards.

It needs the same programs and the same build as db.py.
"""

import argparse
import re
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from db import TARGET, Bench, Client

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "testkit/python"))
from testkit import free_port, http_request

SNAPSHOT_INTERVAL_S = 0.15


def paused_ms(admin: str) -> float:
    metrics = http_request(admin, "GET", "/metrics")[1]
    return int(re.findall(r"^diwan_db_snapshot_pause_microseconds_total (\S+)", metrics, re.MULTILINE)[0]) / 1000


def measure(bench: Bench, threads: int) -> None:
    bench.servers()
    writer_port, writer_pid = bench.diwan("shards")
    bench.prepare(writer_port)

    port = free_port()
    admin = f"127.0.0.1:{free_port()}"
    options = ["--config", "diwan-shards.yaml", "--data", "reader", "--listen", f"127.0.0.1:{port}", "--admin", admin]
    bench.start("reader", port, [str(TARGET / "diwan"), "db", *options])
    reader = Client(port, "bank")

    pauses_ms = []
    with ThreadPoolExecutor() as executor:
        load = executor.submit(bench.load, "transfer", writer_port, writer_pid, threads, bench.seconds)
        while not load.done():
            time.sleep(SNAPSHOT_INTERVAL_S)
            before_ms = paused_ms(admin)
            reader.ask("START TRANSACTION WITH CONSISTENT SNAPSHOT", "COMMIT")
            pauses_ms.append(paused_ms(admin) - before_ms)

    transfers = load.result() or sys.exit("the transfers have failed")
    print(f"{len(pauses_ms)} snapshots during {transfers['per_s']:.0f} transfers per second")
    print(f"pause: median {statistics.median(pauses_ms):.1f} ms, maximum {max(pauses_ms):.1f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--threads", type=int, default=8)
    arguments = parser.parse_args()

    bench = Bench(arguments.seconds, None)
    try:
        measure(bench, arguments.threads)
    finally:
        bench.stop()


if __name__ == "__main__":
    main()
