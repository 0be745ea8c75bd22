"""grpcio as a client or as a server of PbKitchen and PbBelt: grpc_peer.py client|server PORT"""
import queue
import sys
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pb_kitchen_pb2 as pb
from kitchen import cook

KITCHEN, BELT = "com.diwan.interop.PbKitchen", "com.diwan.interop.PbBelt"
TIMEOUT = 20


def refuse(request: pb.CookRequest, context: grpc.ServicerContext) -> None:
    context.abort(grpc.StatusCode.UNKNOWN, f"no {request.dish}")


def serve(address: str) -> None:
    coding = pb.CookRequest.FromString, pb.CookReply.SerializeToString
    server = grpc.server(ThreadPoolExecutor(4))
    kitchen = {
        "cook": grpc.unary_unary_rpc_method_handler(lambda request, _: cook(request), *coding),
        "refuse": grpc.unary_unary_rpc_method_handler(refuse, *coding),
    }
    belt = {
        "repeat": grpc.unary_stream_rpc_method_handler(lambda request, _: (pb.CookReply(portions=n) for n in range(request.portions)), *coding),
        "total": grpc.stream_unary_rpc_method_handler(lambda requests, _: pb.CookReply(portions=sum(one.portions for one in requests)), *coding),
        "cookEach": grpc.stream_stream_rpc_method_handler(lambda requests, _: map(cook, requests), *coding),
    }
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(*service) for service in [(KITCHEN, kitchen), (BELT, belt)]])
    server.add_insecure_port(address)
    server.start()
    print("listening", flush=True)
    server.wait_for_termination()


class Cases:
    """Each method whose name starts with `case_` is a case."""

    def __init__(self, address: str) -> None:
        self.channel = grpc.insecure_channel(address, [("grpc.max_receive_message_length", 64 << 20), ("grpc.enable_http_proxy", 0)])

    def method(self, kind: str, path: str) -> Callable:
        return getattr(self.channel, kind)(path, pb.CookRequest.SerializeToString, pb.CookReply.FromString)

    def fails(self, code: grpc.StatusCode, part: str, call: Callable[[], object]) -> None:
        try:
            call()
        except grpc.RpcError as error:
            assert error.code() == code and part in error.details(), error
        else:
            raise AssertionError("a result instead of an error")

    def case_unary(self) -> None:
        for request in [pb.CookRequest(), pb.CookRequest(dish="a \u83dc", counts={"k": 1 << 40}, raw=bytes(range(256)) * 4096)]:
            assert self.method("unary_unary", f"/{KITCHEN}/Cook")(request, timeout=TIMEOUT) == cook(request)

    def case_errors(self) -> None:
        fish = pb.CookRequest(dish="fish \u9c7c 100%")
        for code, part, path in [
            (grpc.StatusCode.UNKNOWN, f"no {fish.dish}", f"/{KITCHEN}/Refuse"),
            (grpc.StatusCode.UNIMPLEMENTED, "Fry", f"/{KITCHEN}/Fry"),
            (grpc.StatusCode.UNIMPLEMENTED, "com.x.Nowhere", "/com.x.Nowhere/Cook"),
        ]:
            self.fails(code, part, lambda path=path: self.method("unary_unary", path)(fish, timeout=TIMEOUT))
        self.fails(grpc.StatusCode.INVALID_ARGUMENT, "", lambda: self.channel.unary_unary(f"/{KITCHEN}/Cook")(b"\xff", timeout=TIMEOUT))

    def case_deadline(self) -> None:
        slow = self.method("unary_unary", f"/{KITCHEN}/Slow")
        self.fails(grpc.StatusCode.DEADLINE_EXCEEDED, "", lambda: slow(pb.CookRequest(portions=5_000), timeout=0.05))

    def case_server_stream(self) -> None:
        replies = self.method("unary_stream", f"/{BELT}/Repeat")(pb.CookRequest(portions=2_000), timeout=TIMEOUT)
        assert [reply.portions for reply in replies] == list(range(2_000))

    def case_cancel(self) -> None:
        replies = self.method("unary_stream", f"/{BELT}/Repeat")(pb.CookRequest(portions=2**31 - 1))
        assert next(replies).portions == 0 and replies.cancel()
        self.case_unary()

    def case_client_stream(self) -> None:
        requests = (pb.CookRequest(portions=n, raw=bytes(10_000)) for n in range(101))
        assert self.method("stream_unary", f"/{BELT}/Total")(requests, timeout=TIMEOUT).portions == 5050

    def case_both_streams(self) -> None:
        requests: queue.Queue[pb.CookRequest | None] = queue.Queue()
        replies: Iterator[pb.CookReply] = self.method("stream_stream", f"/{BELT}/CookEach")(iter(requests.get, None), timeout=TIMEOUT)
        for n in range(20):
            requests.put(request := pb.CookRequest(dish=f"dish {n}"))
            assert next(replies) == cook(request)
        requests.put(None)
        assert list(replies) == []

    def case_health(self) -> None:
        # The service name is field 1 of the request, as `dish` is. The response `08 01` means SERVING.
        check = self.channel.unary_unary("/grpc.health.v1.Health/Check", pb.CookRequest.SerializeToString)
        for service in ["", KITCHEN]:
            assert check(pb.CookRequest(dish=service), timeout=TIMEOUT) == b"\x08\x01"
        self.fails(grpc.StatusCode.NOT_FOUND, "", lambda: check(pb.CookRequest(dish="com.x.Nowhere"), timeout=TIMEOUT))


def call(address: str) -> bool:
    cases, is_right = Cases(address), True
    for name in (name for name in dir(cases) if name.startswith("case_")):
        try:
            getattr(cases, name)()
            print("ok", name)
        except Exception:
            print("WRONG", name, traceback.format_exc().replace("\n", " "))
            is_right = False
    return is_right


if __name__ == "__main__":
    if sys.argv[1] == "server":
        serve(f"127.0.0.1:{sys.argv[2]}")
    else:
        sys.exit(0 if call(f"127.0.0.1:{sys.argv[2]}") else 1)
