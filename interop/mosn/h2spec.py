#!/usr/bin/env python3
"""h2spec.py H2SPEC: runs the HTTP/2 conformance tool against a listener."""
import re
import subprocess
import sys

from peers import Proxy, expect, finish

host = Proxy({}, routes=[{"direct_response": {"status": 200, "body": "x" * 100}}])
proxy = Proxy({"app": host.port}, protocol="Http2")
report = subprocess.run([sys.argv[1], "-h", "127.0.0.1", "-p", str(proxy.port), "-o", "5"], capture_output=True, text=True, check=False).stdout
total, passed = map(int, re.search(r"(\d+) tests, (\d+) passed", report).groups())
print(report.partition("Failures:")[2], file=sys.stderr)
expect(f"h2spec: {passed} of {total}", total - passed <= 1, True)
finish()
