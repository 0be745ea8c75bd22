"""An HTTP bank and a payment provider that follow the participants' contract in docs/guides/saga-participants.md.

They know a request only by its `Idempotency-Key`, so they book a saga that runs twice a second time.
"""

import contextlib
import json
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from testkit import LOOPBACK

from .books import Books, Entry, transfer_of
from .case import Case
from .definitions import CALL_TIMEOUT_MS
from .signals import send_signal

Response = tuple[int, object]

ACCEPTED: Response = (200, True)
REJECTED: Response = (422, "rejected")
FAILED: Response = (500, "failed")
SLOW_CALL_S = 1.5 * CALL_TIMEOUT_MS / 1000


@dataclass(frozen=True)
class Request:
    action: str
    account: str
    cents: int
    key: str
    compensated_key: str | None
    arrived: float


class Participant:
    def __init__(self, cases: dict[str, Case], books: Books) -> None:
        self._cases = cases
        self._books = books
        self._lock = threading.Lock()
        self._accepted_keys: set[str] = set()
        self._compensated_keys: set[str] = set()
        # The time of each key's last rejection. No attempt that arrived before it is booked.
        self._rejections: dict[str, float] = {}

    def handle(self, request: Request) -> Response:
        case = self._cases[transfer_of(request.account)]
        fault = case.next_fault(request.action)
        if fault == "slow":
            time.sleep(SLOW_CALL_S)

        response = FAILED if fault == "before" else self._execute(case, request)
        case.note(f"{request.action} {request.account} {request.cents}, key {request.key[:6]}: {response}, fault: {fault}")
        return FAILED if fault == "after" else response

    def _execute(self, case: Case, request: Request) -> Response:
        raise NotImplementedError

    def _accept_once(self, case: Case, request: Request, effect: Callable[[], None]) -> Response:
        with self._lock:
            if request.key in self._compensated_keys:
                return REJECTED
            if request.key in self._accepted_keys:
                return ACCEPTED
            if case.is_frozen(request.account) or request.arrived <= self._rejections.get(request.key, 0):
                self._rejections[request.key] = time.monotonic()
                return REJECTED

            self._accepted_keys.add(request.key)
            effect()
            return ACCEPTED


class Bank(Participant):
    def _execute(self, case: Case, request: Request) -> Response:
        if request.action == "notify":
            return ACCEPTED
        if request.compensated_key:
            return self._compensate(request, request.compensated_key)

        entry = Entry(request.action, request.account, -request.cents if request.action == "debit" else request.cents)
        response = self._accept_once(case, request, lambda: self._books.add(entry))
        if response == ACCEPTED and request.action == "debit":
            case.is_debited.set()
        return response

    def _compensate(self, request: Request, key: str) -> Response:
        with self._lock:
            if key in self._accepted_keys and key not in self._compensated_keys:
                if request.action == "block":
                    # The payee may have spent the money.
                    return REJECTED
                self._books.add(Entry(request.action, request.account, request.cents))

            self._compensated_keys.add(key)
            return ACCEPTED


class Provider(Participant):
    """Accepts a payment immediately, completes it later, and then calls back."""

    def __init__(self, cases: dict[str, Case], books: Books) -> None:
        super().__init__(cases, books)
        self._states: dict[str, str] = {}
        self._payments: dict[str, threading.Thread] = {}

    def join(self) -> None:
        """Waits until all accepted payments are complete, and their callbacks have been sent."""
        with self._lock:
            payments = list(self._payments.values())
        for payment in payments:
            payment.join()

    def _execute(self, case: Case, request: Request) -> Response:
        if request.action == "query":
            return 200, {"state": self._states.get(request.account, "PENDING")}

        def start_payment() -> None:
            self._payments[request.key] = threading.Thread(target=case.guarded, args=(lambda: self._complete(case, request),), daemon=True)
            self._payments[request.key].start()

        response = self._accept_once(case, request, start_payment)
        if response == ACCEPTED and case.signal.timing == "early":
            # The callback overtakes the response.
            self._payments[request.key].join(CALL_TIMEOUT_MS / 2000)
        return response

    def _complete(self, case: Case, request: Request) -> None:
        time.sleep(case.signal.delay_s)
        if case.signal.is_positive:
            self._books.add(Entry(request.action, request.account, request.cents))

        state = self._states[request.account] = "PAID" if case.signal.is_positive else "FAILED"
        case.note(f"the payment is {state}")
        send_signal(case, {"state": state})


class _Server(ThreadingHTTPServer):
    request_queue_size = 128


@contextlib.contextmanager
def serve(participant: Participant) -> Iterator[str]:
    """Serves `POST /ACTION/ACCOUNT` with the amount as its body, and yields the URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            arrived = time.monotonic()
            _, action, account = self.path.split("/")
            # The node may be killed, or may close the connection after its timeout.
            with contextlib.suppress(ConnectionError):
                if body := self.rfile.read(int(self.headers["content-length"])):
                    request = Request(action, account, int(body), self.headers["Idempotency-Key"], self.headers["Diwan-Compensates"], arrived)
                    self._respond(*participant.handle(request))

        def _respond(self, status: int, value: object) -> None:
            body = json.dumps(value).encode()
            self.send_response(status)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    with _Server((LOOPBACK, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://{LOOPBACK}:{server.server_port}"
        finally:
            server.shutdown()
