#!/usr/bin/env python3
"""Compares the queue's throughput with the scrub continuously active and with the scrub off, in turns.

Needs `cargo build --profile dist -p diwan-cli -p diwan-load`. The scrub should cost at most 5%.
"""
import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from node import TARGET, node_with_roles

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "testkit/python"))
from testkit import Node, eventually, free_ports

# A pass over the filled queue takes longer than one second, so the passes have no pause between them.
SCRUB_INTERVALS_S = {"off": 0, "active": 1}


def scrubbed_bytes(node: Node) -> float:
    lines = node.get("/metrics").splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith("diwan_storage_scrubbed_bytes_total"))


def measure(mode: str, fill: int, seconds: int) -> float:
    """Fills the queue of a new node, and returns the messages per second that it accepts afterwards."""
    name_server, broker, grpc = free_ports(3)
    settings = (
        f'[mq]\nname_server = "127.0.0.1:{name_server}"\nbroker = "127.0.0.1:{broker}"\ngrpc = "127.0.0.1:{grpc}"\n'
        f"[storage]\nscrub_interval_s = {SCRUB_INTERVALS_S[mode]}\n"
    )

    with tempfile.TemporaryDirectory(prefix="scrub-") as work, node_with_roles(work, ["mq"], settings, ports=[broker]) as node:
        load = [f"{TARGET}/mqload", "--broker", f"127.0.0.1:{broker}", "--pid", str(node.pid)]
        subprocess.check_output([*load, "--fill", str(fill)])
        if mode == "active":
            eventually("the scrub to start", lambda: scrubbed_bytes(node) > 0)

        bytes_before = scrubbed_bytes(node)
        started = time.monotonic()
        output = subprocess.check_output([*load, "--seconds", str(seconds)], text=True)
        scrub_mb_per_s = (scrubbed_bytes(node) - bytes_before) / (time.monotonic() - started) / 1e6

    throughput = float(output.split()[0])
    print(json.dumps({"scrub": mode, "messages_per_s": throughput, "scrub_mb_per_s": round(scrub_mb_per_s, 1)}), flush=True)
    return throughput


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=int, default=10)
    parser.add_argument("--fill", type=int, default=2_000_000, help="messages that are stored before each measurement")
    args = parser.parse_args()

    results: dict[str, list[float]] = {mode: [] for mode in SCRUB_INTERVALS_S}
    for number in range(args.rounds):
        for mode in sorted(results, reverse=number % 2 == 0):
            results[mode].append(measure(mode, args.fill, args.seconds))

    medians = {mode: statistics.median(values) for mode, values in results.items()}
    print(json.dumps({**medians, "cost_percent": round(100 * (1 - medians["active"] / medians["off"]), 1)}))


if __name__ == "__main__":
    main()
