#!/usr/bin/env python3
"""Sends one remoting request and prints the response. Unlike mqadmin, it starts quickly.

Usage: request.py ADDRESS CODE BODY [FIELD=VALUE...]
With the fields AccessKey and Secret, the request is signed. The exit status is 0 only for the response code 0.
"""

import sys

from remoting import Connection

address, code, body, *pairs = sys.argv[1:]
fields = dict(pair.split("=", 1) for pair in pairs)
connection = Connection(address, fields.pop("AccessKey", ""), fields.pop("Secret", ""))

response = connection.call(int(code), body.encode(), **fields)
print(response.code, response.remark, response.body.decode())
sys.exit(response.code != 0)
