#!/usr/bin/env python3
"""Tests the proxy with stock WebSocket peers, tokens from PyJWT, and a gRPC server behind the transcoder."""
import json
import os
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from peers import WORK, Proxy, expect, finish, request
from protos import compile_proto
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect
from websockets.sync.server import serve

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))
from testkit import eventually


def websockets():
    def echo(socket):
        for message in socket:
            if message == "close":
                return socket.close(4001, "as requested")
            socket.send(message)

    server = serve(echo, "127.0.0.1", 0, subprotocols=["chat"], max_size=None)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    inner = Proxy({"app": server.socket.getsockname()[1]})
    for name, proxy in [("HTTP/1", inner), ("HTTP/2", Proxy({"app": inner.port}, upstream="Http2"))]:
        with connect(f"ws://127.0.0.1:{proxy.port}/", subprotocols=["chat"], max_size=None, proxy=None) as socket:
            messages, echoes = ["text", os.urandom(6 << 20)], []
            for message in messages:
                socket.send(message)
                echoes.append(socket.recv(60))
            expect(f"WebSocket over {name}", (echoes == messages, socket.subprotocol, socket.ping().wait(60)), (True, "chat", True))
            socket.send("close")
            try:
                socket.recv(60)
            except ConnectionClosed as closed:
                expect(f"close code over {name}", closed.rcvd.code, 4001)


def tokens():
    keys = {"RS256": rsa.generate_private_key(65537, 2048), "ES256": ec.generate_private_key(ec.SECP256R1())}
    keys["PS384"] = keys["RS256"]
    public = [{**jwt.get_algorithm_by_name(name).to_jwk(key.public_key(), as_dict=True), "kid": name} for name, key in keys.items()]
    provider = {"issuer": "shop", "local_jwks": {"inline_string": json.dumps({"keys": public})}}
    config = {"providers": {"p": provider}, "rules": [{"match": {"prefix": "/"}, "requires": {"provider_name": "p"}}]}
    proxy = Proxy({}, [{"type": "jwt_authn", "config": config}], [{"direct_response": {"status": 200}}])
    for name, key in keys.items():
        token = jwt.encode({"iss": "shop", "aud": ["any"], "exp": time.time() + 600}, key, name, {"kid": name})
        forged = token[:-6] + ("AAAAAA" if token[-6] != "A" else "BBBBBA")
        statuses = [request(proxy.port, "GET", "/", None, {"Authorization": f"Bearer {one}"})[0] for one in (token, forged)]
        expect(f"{name} tokens", statuses, [200, 401])


def transcoder():
    messages, services = compile_proto("shop")

    class Shop(services.ShopServicer):
        def Get(self, order, context):
            if order.order_id == 404:
                context.abort(grpc.StatusCode.NOT_FOUND, "no such ördér")
            order.tags.extend(value for key, value in context.invocation_metadata() if key == "x-user")
            return order

        Update = Get

        def Watch(self, order, context):
            yield from (messages.Order(order_id=number) for number in range(1, order.order_id + 1))
            if order.paid:
                context.abort(grpc.StatusCode.ABORTED, "enough")

        def Sum(self, orders, context):
            return messages.Order(order_id=sum(order.order_id for order in orders))

    server = grpc.server(ThreadPoolExecutor(4))
    services.add_ShopServicer_to_server(Shop(), server)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    config = {"type": "json2grpc", "descriptor_set": f"{WORK.name}/shop.pb", "implicit_paths": "all"}
    proxy = Proxy({"app": port}, [{"type": "transcoder", "config": config}])

    def call(method, target, body=None):
        status, _, text = request(proxy.port, method, target, body and json.dumps(body), {"x-user": "ann"})
        return status, json.loads(text)

    for name, arguments, expected in [
        ("the default path", ("POST", "/shop.Shop/Get", {"order_id": 7}), (200, {"orderId": "7", "tags": ["ann"]})),
        ("path and query", ("GET", "/v1/orders/7?paid=true&tags=a&tags=b&item.name=%C3%A4&other=1"),
         (200, {"orderId": "7", "paid": True, "tags": ["a", "b", "ann"], "item": {"name": "ä"}})),
        ("a field as the body", ("PATCH", "/v1/orders/7", {"name": "tea"}), (200, {"orderId": "7", "tags": ["ann"], "item": {"name": "tea"}})),
        ("the path overrides the body", ("POST", "/v1/orders/7:update", {"order_id": 8}), (200, {"orderId": "7", "tags": ["ann"]})),
        ("an error", ("GET", "/v1/orders/404"), (404, {"code": 5, "message": "no such ördér"})),
        ("a server stream", ("POST", "/shop.Shop/Watch", {"orderId": 2}), (200, [{"orderId": "1"}, {"orderId": "2"}])),
        ("an empty stream", ("POST", "/shop.Shop/Watch"), (200, [])),
        ("a failing stream", ("POST", "/shop.Shop/Watch", {"orderId": 1, "paid": True}),
         (200, [{"orderId": "1"}, {"error": {"code": 10, "message": "enough"}}])),
        ("a client stream", ("POST", "/shop.Shop/Sum", [{"orderId": 1}, {"orderId": 2}]), (200, {"orderId": "3"})),
    ]:
        expect(f"json2grpc: {name}", call(*arguments), expected)
    misfits = [call("GET", "/v1/orders/x"), call("POST", "/shop.Shop/Get", {"paid": 1}), call("POST", "/v1/orders/1:update", [1]), call("GET", "/x")]
    expect("json2grpc: requests that do not fit", [status for status, _ in misfits], [400, 400, 400, 404])
    expect("json2grpc: their counter", proxy.metric("downstream_transcode_failed"), 4)
    with grpc.insecure_channel(f"127.0.0.1:{proxy.port}", [("grpc.enable_http_proxy", 0)]) as channel:
        expect("json2grpc: native calls pass", services.ShopStub(channel).Get(messages.Order(order_id=1), timeout=60).order_id, 1)
    server.stop(None)


def plugin_ends_with_the_proxy():
    pid_file = f"{WORK.name}/plugin.pid"
    # The shell stays the parent of the plugin, as a wrapper script would.
    plugin = {"command": "/bin/sh", "args": ["-c", f"sleep 600 & echo $! >{pid_file}; echo '1|1|tcp|127.0.0.1:1|grpc'; wait"]}
    proxy = Proxy({}, [{"type": "plugin", "config": plugin}])
    request(proxy.port, "GET", "/")
    with open(pid_file) as file:
        pid = file.read().strip()

    def is_running():
        try:
            with open(f"/proc/{pid}/stat") as stat:
                return stat.read().split()[2] != "Z"
        except OSError:
            return False

    was_running = is_running()
    proxy.process.send_signal(signal.SIGKILL)
    eventually("the end of the plugin", lambda: not is_running())
    expect("a plugin ends when the proxy is killed", was_running, True)


websockets()
tokens()
transcoder()
plugin_ends_with_the_proxy()
finish()
