#!/usr/bin/env python3
"""Checks that `json2grpc` calls the method that Envoy's transcoder calls, with the same message."""
import itertools
import json
from concurrent.futures import ThreadPoolExecutor

import envoy_peer
import grpc
from peers import WORK, Proxy, expect, finish, request, token_filter
from protos import compile_proto

messages, services = compile_proto("library")


class Library:
    def __getattr__(self, method):
        def respond(query, _context):
            query.method = method
            return query
        return respond


def received(port, method, target):
    """Returns the message that the server has received, or None."""
    status, _, body = request(port, method, target, '{"unknown": 1}' if method == "POST" else None)
    return json.loads(body) if status == 200 and body else None


server = grpc.server(ThreadPoolExecutor(2))
services.add_LibraryServicer_to_server(Library(), server)
host = server.add_insecure_port("127.0.0.1:0")
server.start()

descriptors = f"{WORK.name}/library.pb"
transcoder = {"type": "transcoder", "config": {"type": "json2grpc", "descriptor_set": descriptors}}
diwan = Proxy({"app": host}, [transcoder]).port
settings = envoy_peer.typed(
    "filters.http.grpc_json_transcoder.v3.GrpcJsonTranscoder", proto_descriptor=descriptors, services=["library.Library"], auto_mapping=True,
    request_validation_options={"reject_unknown_method": True},
)
envoy = envoy_peer.start(host, True, [{"match": {"prefix": "/"}, "route": {"cluster": "app"}}], [{"name": "json", "typed_config": settings}])

segments = ["7", "search", "%73earch", "meta", "", "a%2Fb", "a%20%E4%B9%A6%25", "7:archive", "7%3Aarchive", "a:b", "a;b+c"]
tails = [tail for length in range(3) for tail in itertools.product(segments, repeat=length)]
targets = ["/".join(("", first, *tail)) for first in ("books", "files") for tail in tails]
targets += ["/", "/?kind=1", "/?kind=NOVEL", "/?mask=first_name,a.b_c", "/files/a//b", "/files/a/b/meta"]
targets += ["/admin/purge/", "/library.Library/Purge", "/library.Library/Plain"]

results = [(*case, received(diwan, *case), received(envoy, *case)) for case in itertools.product(("GET", "POST"), targets)]
expect(f"{len(results)} requests", [result for result in results if result[2] != result[3]], [])
expect("every method was called", len({message["method"] for *_, message in results if message}), 11)
expect("unlike in Envoy, a query does not replace the checked path", received(diwan, "GET", "/books/7?name=8")["name"], "7")

guarded = Proxy({"app": host}, [token_filter({"prefix": "/admin/"}), transcoder]).port
with grpc.insecure_channel(f"127.0.0.1:{guarded}", [("grpc.enable_http_proxy", 0)]) as channel:
    stub = services.LibraryStub(channel)
    codes = [method.future(messages.Query(), timeout=60).code() for method in (stub.Get, stub.Purge)]
    expect("a native call does not bypass the rule of an annotated path", codes, [grpc.StatusCode.OK, grpc.StatusCode.PERMISSION_DENIED])

server.stop(None)
finish()
