#!/usr/bin/env python3
"""go_filter.py MODULE: the filter in go-filter/ works with the default limits, and its endless loop is stopped."""
import json
import socket
import sys

from peers import Proxy, expect, finish, request

# The filter responds itself, so the host only has to accept connections.
host = socket.create_server(("127.0.0.1", 0))
proxy = Proxy({"app": host.getsockname()[1]}, [{"type": "proxywasm", "config": {"vm_config": {"path": sys.argv[1]}}}])

for name, body, status in [
    ("100 KB of objects", json.dumps([{"id": number, "name": "item", "price": 1.5} for number in range(2500)]), 200),
    ("100 KB of digits", "[" + "1," * 51_200 + "1]", 200),
    ("an endless loop", '"loop"', 500),
    ("the next request", "{}", 200),
]:
    expect(name, request(proxy.port, "POST", "/", body)[0], status)
finish()
