"""Minimal clients of the wire protocols. They never retry, so that the history shows which node acknowledged a write."""

from io import BufferedIOBase

from testkit import TIMEOUT_SCALE

REQUEST_TIMEOUT_S = 4 * TIMEOUT_SCALE


def read_exactly(stream: BufferedIOBase, length: int) -> bytes:
    content = stream.read(length)
    if len(content) < length:
        raise ConnectionError("the node closed the connection")
    return content
