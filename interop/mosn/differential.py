#!/usr/bin/env python3
"""differential.py SEED COUNT: sends generated requests to a host directly, through Envoy and through Diwan.

Each request runs in all four combinations of HTTP/1 and HTTP/2 on the two sides. The host must receive the same request
and the caller the same response on every path, and both proxies must select the same route. Where Envoy differs from
MOSN by default, it is configured to behave like MOSN. h11 and h2 do the parsing on both sides.
"""
import hashlib
import random
import socket
import socketserver
import sys
import threading
from pathlib import Path

import envoy_peer
import h2.config
import h2.connection
import h2.events
import h11
from peers import WORK, Proxy, expect, finish

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))

# Each side of a proxy chooses its own framing. Envoy adds the last two to every request.
IGNORED = {b"content-length", b"transfer-encoding", b"connection", b"te", b"x-route", b"x-forwarded-proto", b"x-request-id"}
ROUTES = [("prefix", "/admin"), ("path", "/api/health"), ("regex", "^/api/[0-9]+$"), ("prefix", "/")]
received = {}


def fields(headers):
    """Returns the values by name, in their order. Cookies may be split or joined in transit."""
    by_name = {}
    for name, value in headers:
        name = b"host" if name == b":authority" else name.lower()
        if name not in IGNORED:
            by_name.setdefault(name, []).extend(value.split(b"; ") if name == b"cookie" else [value])
    by_name.pop(b":scheme", None)
    return by_name


def generate_message(rng, may_have_body):
    names = [b"X-One", b"x-one", b"X-Two", b"x_under", b"Accept-Language", b"x-" + b"n" * 200]
    values = [b"a", b"", b"a,b;q=1", b'"quoted" \\ text', "wört".encode(), b"in  side", b"v" * rng.choice([10, 5000])]
    headers = [(rng.choice(names), rng.choice(values)) for _ in range(rng.randrange(8))]
    sizes = [rng.choice([0, 1, 100, 16384, 70_000, 300_000]) for _ in range(rng.choice([0, 1, 1, 4]) if may_have_body else 0)]
    is_streamed = bool(sizes) and rng.random() < 0.5
    trailers = [(b"x-checksum", b"%d" % sum(sizes))] if is_streamed and rng.random() < 0.5 else []
    if may_have_body and not is_streamed:
        headers.append((b"Content-Length", b"%d" % sum(sizes)))
    return headers, [rng.randbytes(size) for size in sizes if size], trailers, is_streamed


def generate_request(seed):
    rng = random.Random(seed)
    segments = ["admin", "admin", "api", "api", "health", "Health", "12", "", ".", "..", "%61dmin", "%2e%2e", "a%20b", "%E8%AE%A2", "x;y=1", "~"]
    target = "/" + "/".join(rng.choice(segments) for _ in range(rng.randrange(4)))
    target += rng.choice(["", "", "?a=1&a=2", "?q=%2F..%2Fadmin", "?x=[1]|{2}"])
    headers, *rest = generate_message(rng, rng.random() < 0.7)
    headers += [(b"Cookie", b"a=1; b=2")] * rng.randrange(2) + [(b"x-seed", seed.encode()), (b"te", b"trailers")]
    return rng.choice(["GET", "GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS", "PATCH", "REPORT"]), target, (headers, *rest)


def handle(headers, body, trailers):
    """Records a request, and returns the status and the message of its response."""
    seed, method = dict(headers)[b"x-seed"].decode(), dict(headers)[b":method"]
    received[seed] = (fields(headers), hashlib.sha1(body).hexdigest(), fields(trailers)), dict(headers).get(b"x-route")
    rng = random.Random(seed + " response")
    status = rng.choice([200, 200, 201, 204, 206, 301, 304, 404, 418, 500, 503])
    headers, *rest = generate_message(rng, method != b"HEAD" and status not in (204, 304))
    always = [(b"Date", b"Tue, 01 Jan 2030 00:00:00 GMT"), (b"Server", b"host"), (b"Set-Cookie", b"a=1"), (b"Set-Cookie", b"b=2")]
    return status, (headers + always, *rest)


class One:
    def __init__(self, sock, is_client):
        self.sock, self.state = sock, h11.Connection(h11.CLIENT if is_client else h11.SERVER, max_incomplete_event_size=1 << 20)

    def send(self, start_line, message):
        headers, chunks, trailers, is_streamed = message
        headers = headers + [(b"Transfer-Encoding", b"chunked")] * is_streamed
        if isinstance(start_line, int):
            head = h11.Response(status_code=start_line, headers=headers)
        else:
            head = h11.Request(method=start_line[0], target=start_line[1], headers=[(b"Host", b"shop.test"), *headers])
        for event in [head, *(h11.Data(data=chunk) for chunk in chunks), h11.EndOfMessage(headers=trailers)]:
            self.sock.sendall(self.state.send(event))

    def receive(self):
        if self.state.our_state is h11.DONE and self.state.their_state is h11.DONE:
            self.state.start_next_cycle()
        headers, body = [], b""
        while not isinstance(event := self.state.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                self.state.receive_data(self.sock.recv(1 << 16))
            elif isinstance(event, h11.Request):
                headers = [(b":method", event.method), (b":path", event.target), *event.headers]
            elif isinstance(event, h11.Response):
                headers = [(b":status", b"%d" % event.status_code), *event.headers]
            elif isinstance(event, h11.Data):
                body += event.data
            else:
                raise EOFError
        return headers, body, list(event.headers)


class Two:
    def __init__(self, sock, is_client):
        self.sock, self.state = sock, h2.connection.H2Connection(h2.config.H2Configuration(client_side=is_client))
        self.stream, self.events = 1, []
        self.state.initiate_connection()

    def exchange_frames(self):
        self.sock.sendall(self.state.data_to_send())
        if not (data := self.sock.recv(1 << 16)):
            raise EOFError
        self.events += self.state.receive_data(data)

    def send(self, start_line, message):
        headers, chunks, trailers, _ = message
        if isinstance(start_line, int):
            pseudo = [(":status", str(start_line))]
        else:
            pseudo = [(":method", start_line[0]), (":path", start_line[1]), (":scheme", "http"), (":authority", "shop.test")]
        self.state.send_headers(self.stream, pseudo + headers, end_stream=not chunks and not trailers)
        for chunk in chunks:
            while chunk:
                while not (size := min(self.state.local_flow_control_window(self.stream), self.state.max_outbound_frame_size)):
                    self.exchange_frames()
                self.state.send_data(self.stream, chunk[:size])
                chunk = chunk[size:]
        if trailers:
            self.state.send_headers(self.stream, trailers, end_stream=True)
        elif chunks:
            self.state.end_stream(self.stream)
        self.sock.sendall(self.state.data_to_send())

    def receive(self):
        headers, body, trailers = [], b"", []
        while True:
            while not self.events:
                self.exchange_frames()
            match event := self.events.pop(0):
                case h2.events.RequestReceived() | h2.events.ResponseReceived():
                    self.stream, headers = event.stream_id, event.headers
                case h2.events.DataReceived():
                    body += event.data
                    self.state.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                case h2.events.TrailersReceived():
                    trailers = event.headers
                case h2.events.StreamEnded():
                    return headers, body, trailers
                case h2.events.StreamReset() | h2.events.ConnectionTerminated():
                    raise EOFError(event)


class Host(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        peer = (Two if self.request.recv(3, socket.MSG_PEEK) == b"PRI" else One)(self.request, is_client=False)
        try:
            while True:
                peer.send(*handle(*peer.receive()))
        except (EOFError, ConnectionError):
            pass


def start_envoy(host, upstream):
    def route(index, kind, text):
        match = {"safe_regex": {"regex": text}} if kind == "regex" else {kind: text, "case_sensitive": kind == "prefix"}
        return {"match": match, "route": {"cluster": "app"}, "request_headers_to_add": [{"header": {"key": "x-route", "value": str(index)}}]}

    # This Envoy leaves paths alone, and `run` sends it the normalised path to learn the route.
    return envoy_peer.start(host, upstream is Two, [route(index, *one) for index, one in enumerate(ROUTES)])


def start_diwan(host, upstream):
    def route(index, kind, text):
        added = [{"header": {"key": "x-route", "value": str(index)}}]
        return {"match": {kind: text}, "route": {"cluster_name": "app", "request_headers_to_add": added}}

    routes = [route(index, *one) for index, one in enumerate(ROUTES)]
    return Proxy({"app": host}, routes=routes, upstream="Http2" if upstream is Two else "Http1").port


def normalised(target):
    """Decodes the unreserved characters that the generator escapes, and resolves the segments."""
    segments = target.split("?")[0].replace("%61", "a").replace("%2e", ".").split("/")
    kept = []
    for segment in segments:
        kept = kept[:-1] if segment == ".." else kept + [segment] * (segment not in ("", "."))
    return "/" + "/".join(kept) + "/" * (bool(kept) and segments[-1] in ("", ".", ".."))


def run(port, version, seed, rewrite=str):
    """Returns what the host and the caller have received, and the route."""
    method, target, message = generate_request(seed)
    with socket.create_connection(("127.0.0.1", port), timeout=30) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        peer = version(sock, is_client=True)
        peer.send((method, rewrite(target)), message)
        headers, body, trailers = peer.receive()
    request, route = received.pop(seed, (None, None))
    return {"request": request, "response": (fields(headers), hashlib.sha1(body).hexdigest(), fields(trailers))}, route


def difference(one, other):
    """Returns the parts in which two results differ, small enough to print."""
    if isinstance(one, dict) and isinstance(other, dict):
        return {key: difference(one.get(key), other.get(key)) for key in {*one, *other} if one.get(key) != other.get(key)}
    if isinstance(one, tuple) and isinstance(other, tuple):
        return difference(dict(enumerate(one)), dict(enumerate(other)))
    return f"{one!r:.80} != {other!r:.80}"


def main(seed, count):
    socketserver.ThreadingTCPServer.daemon_threads = True
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Host)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    host = server.server_address[1]
    for upstream in (One, Two):
        envoy, diwan = start_envoy(host, upstream), start_diwan(host, upstream)
        for downstream in (One, Two):
            wrong = []
            for number in range(count):
                case = f"{seed}-{upstream.__name__}-{downstream.__name__}-{number}"
                direct, (through_diwan, route) = run(host, downstream, case)[0], run(diwan, downstream, case)
                # Diwan may forward the path that it has matched instead of the caller's.
                canonical = run(host, downstream, case, lambda target: normalised(target) + "".join(target.partition("?")[1:]))[0]
                differences = {
                    "Diwan": through_diwan != canonical and difference(through_diwan, direct),
                    "Envoy": difference(run(envoy, downstream, case)[0], direct),
                    "route": difference({0: route}, {0: run(envoy, downstream, case, normalised)[1]}),
                }
                wrong += [(case, generate_request(case)[:2], path, found) for path, found in differences.items() if found]
            expect(f"{count} requests from {downstream.__name__} to {upstream.__name__}", wrong, [])
    WORK.cleanup()
    finish()


main(sys.argv[1], int(sys.argv[2]))
