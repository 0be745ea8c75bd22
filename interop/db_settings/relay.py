"""A TCP relay that serves as the load balancer of the proxies, and as a slow network in front of a server."""

import contextlib
import itertools
import socket
import threading
import time

from testkit import LOOPBACK, free_port


class Relay:
    """Passes each connection to the next of its targets."""

    def __init__(self, *targets: int) -> None:
        self.port = free_port()
        self.commit_delay_s = 0.0
        self._targets = itertools.cycle(targets)
        self._listener = socket.create_server((LOOPBACK, self.port))
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client, next(self._targets)), daemon=True).start()

    def _serve(self, client: socket.socket, target: int) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection((LOOPBACK, target)) as server:
            responses = threading.Thread(target=self._copy, args=(server, client), daemon=True)
            responses.start()
            self._copy(client, server)
            responses.join()

    def _copy(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if self.commit_delay_s and b"COMMIT" in data:
                    time.sleep(self.commit_delay_s)
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
