#!/usr/bin/env python3
"""java_gateway.py bolt|dubbo PORT: calls a Java server on that port with JSON, through the transcoder."""
import json
import sys

from peers import Proxy, expect, finish, request

protocol, port = sys.argv[1], int(sys.argv[2])
if protocol == "bolt":
    service, throwing, success = "com.diwan.interop.Kitchen", "burn", [
        ({"method": "nextLong(long)", "parameters": ["n"]}, {"n": 2**40}, 2**40 + 1),
        ({"method": "not(boolean)"}, True, False),
        ({"method": "echo(String)"}, ["grüße"], "grüße"),
    ]
else:
    service, throwing, success = "com.x.Echo", "fail", [
        ({"method": "echo(String)"}, ["grüße"], "grüße from -"),
        ({"method": "slow(int)", "parameters": ["ms"]}, {"ms": 1}, "late"),
        ({"method": "map(java.util.Map,java.lang.Object)"}, [{"a": [1, 2]}, None], {"a": [1, 2]}),
    ]
methods = [{"service": service, **method} for method, _, _ in success]
methods += [{"path": "/fail", "service": service, "method": f"{throwing}(String)"}, {"path": "/absent", "service": service, "method": "absent()"}]
proxy = Proxy({"app": port}, [{"type": "transcoder", "config": {"type": f"json2{protocol}", "methods": methods}}])


def call(path, body):
    status, _, text = request(proxy.port, "POST", path, json.dumps(body))
    return status, json.loads(text)


for method, body, result in success:
    expect(f"json2{protocol}: {method['method']}", call(f"/{service}/{method['method'].split('(')[0]}", body), (200, result))
status, error = call("/fail", ["why"])
expect(f"json2{protocol}: an exception", (status, error.get("exception", "").endswith("Exception"), error["message"]), (500, True, "why"))
status, error = call("/absent", [])
expect(f"json2{protocol}: a method that the server lacks", (status >= 400, "absent" in error["message"]), (True, True))
finish()
