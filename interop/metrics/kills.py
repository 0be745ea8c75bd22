"""Kills a node under steady writes, and checks that it has every acknowledged sample afterwards."""

import http.client
import random
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from servers import IS_LONG, SEED, Node, encode_samples, encode_series, eventually, expect, passed

KILLS = 40 if IS_LONG else 5
WRITERS, SERIES, SAMPLES_PER_REQUEST = 3, 100, 20
# The log becomes a block at an eighth of this size. The samples compress so well that none expires.
SETTINGS = f"bytes_max = {16 << 20}"
# A series has one sample per millisecond, whose value is its number.
START_MS = int(time.time() - 3600) * 1000


@dataclass
class Acknowledged:
    """The numbers of the samples that each series of a writer must have."""

    writer: int
    numbers: range


def write_until_killed(node: Node, done: Acknowledged) -> None:
    while True:
        first = done.numbers.stop
        samples = encode_samples((START_MS + number, number) for number in range(first, first + SAMPLES_PER_REQUEST))
        labels = ({"__name__": "written", "writer": str(done.writer), "series": str(series)} for series in range(SERIES))
        try:
            node.write(b"".join(encode_series(one, samples) for one in labels))
        except (OSError, http.client.HTTPException):
            return
        done.numbers = range(done.numbers.start, first + SAMPLES_PER_REQUEST)


def verify(node: Node, done: Acknowledged) -> None:
    window, at = f'written{{writer="{done.writer}"}}[{len(done.numbers)}ms]', (START_MS + done.numbers[-1]) / 1000
    for function, value in ("count_over_time", len(done.numbers)), ("sum_over_time", sum(done.numbers)):
        expect(f"{function} of {done}", node.values(f"{function}({window})", "series", time=at), {str(it): value for it in range(SERIES)})


def main() -> None:
    chance, history, interrupted = random.Random(SEED), [], 0
    with ThreadPoolExecutor(WRITERS) as pool, Node("kills", SETTINGS) as node:
        store, firsts = node.directory / "data/metrics", [0] * WRITERS

        def has_two_logs() -> bool:
            return len(list(store.rglob("*.wal"))) > 1

        for kill in range(KILLS):
            current = [Acknowledged(writer, range(first, first)) for writer, first in enumerate(firsts)]
            writers = [pool.submit(write_until_killed, node, done) for done in current]
            eventually("each writer has an acknowledgement", lambda current=current: all(done.numbers for done in current))
            if kill % 2:
                # The previous log exists until its block is complete.
                eventually("the node starts a block", lambda writers=writers: has_two_logs() or any(writer.done() for writer in writers),
                           interval_s=0.001)
            elif kill == 2:
                # Otherwise the kills could interrupt every block.
                eventually("the node completes a block", lambda: any(store.rglob("*.block")))
            time.sleep(chance.uniform(0, 0.01 if kill % 2 else 0.5))
            expect("the errors of the writers", [writer.exception() for writer in writers if writer.done()], [])
            node.kill()
            for writer in writers:
                writer.result()
            interrupted += has_two_logs()
            node.start()
            for done in current:
                verify(node, done)
            history += current
            # The request that was in flight may or may not have been stored.
            firsts = [done.numbers.stop + SAMPLES_PER_REQUEST for done in current]
        for done in history:
            verify(node, done)
        assert list(store.rglob("*.block")), "WRONG: the node has written no block"
    samples = sum(len(done.numbers) for done in history) * SERIES
    passed(f"{samples} acknowledged samples survive {KILLS} kills, of which {interrupted} interrupted the writing of a block")


if __name__ == "__main__":
    main()
