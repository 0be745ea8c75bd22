#!/usr/bin/env python3
"""Sends one remoting request and prints the response. Unlike mqadmin, it starts quickly.

Usage: request.py ADDRESS CODE BODY [FIELD=VALUE...]
With the fields AccessKey and Secret, the request is signed. The exit status is 0 only for the response code 0.
"""

import base64
import hmac
import json
import socket
import struct
import sys

address, code, body, *pairs = sys.argv[1:]
fields = dict(pair.split("=", 1) for pair in pairs)
if secret := fields.pop("Secret", None):
    content = "".join(value for _, value in sorted(fields.items())) + body
    fields["Signature"] = base64.b64encode(hmac.digest(secret.encode(), content.encode(), "sha1")).decode()
request = {"code": int(code), "language": "JAVA", "version": 409, "opaque": 1, "flag": 0, "extFields": fields}
header = json.dumps(request).encode()
frame = struct.pack(">I", len(header)) + header + body.encode()
host, port = address.rsplit(":", 1)
with socket.create_connection((host, int(port)), timeout=30) as connection:
    connection.sendall(struct.pack(">I", len(frame)) + frame)
    stream = connection.makefile("rb")
    frame_bytes, header_bytes = struct.unpack(">II", stream.read(8))
    response = json.loads(stream.read(header_bytes))
    print(response["code"], response.get("remark") or "", stream.read(frame_bytes - 4 - header_bytes).decode())
sys.exit(response["code"] != 0)
