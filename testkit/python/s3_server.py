"""An in-memory S3 server with one bucket, for the queue's tiered segments. It does not verify signatures."""
import contextlib
import http.server
import os
import threading
import time
from typing import Self
from urllib.parse import parse_qs, unquote, urlsplit

# Without credentials in its environment, a node would request them from the host's metadata service.
# A proxy of the host could not reach the server.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("AWS_") and not name.upper().endswith("_PROXY")} | {
    "AWS_ACCESS_KEY_ID": "key-of-tests",
    "AWS_SECRET_ACCESS_KEY": "secret-of-tests",
}


class S3Server(http.server.ThreadingHTTPServer):
    """Serves `objects`, which maps keys to bytes, inside a `with` block."""

    # A node that reads ahead opens many connections at a time.
    request_queue_size = 128

    def __init__(self, objects: dict[str, bytes], host: str = "127.0.0.1") -> None:
        super().__init__((host, 0), Handler)
        self.host = host
        self.objects = objects
        self.parts: dict[str, dict[int, bytes]] = {}
        self.accepts_uploads = False
        self.is_available = True
        # The delay of each response.
        self.latency_s = 0.0
        # The number of GET requests for objects.
        self.reads = 0

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def url(self, key: str) -> str:
        return f"s3://diwan/{key}?endpoint=http://{self.host}:{self.server_port}"


class Handler(http.server.BaseHTTPRequestHandler):
    server: S3Server

    def dispatch(self) -> None:
        url = urlsplit(self.path)
        key = unquote(url.path).removeprefix("/diwan").lstrip("/")
        query = {name: values[0] for name, values in parse_qs(url.query, keep_blank_values=True).items()}
        length = int(self.headers.get("content-length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionError("the request is incomplete")

        time.sleep(self.server.latency_s)
        if not self.server.is_available:
            self.respond(503)
        elif self.command in ("PUT", "POST"):
            self.upload(key, query, body)
        elif self.command == "DELETE":
            if "uploadId" in query:
                self.server.parts.pop(query["uploadId"], None)
            else:
                self.server.objects.pop(key, None)
            self.respond(204)
        elif "list-type" in query:
            self.list_objects(query.get("prefix", ""))
        else:
            self.download(key)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = dispatch

    def upload(self, key: str, query: dict[str, str], body: bytes) -> None:
        if not self.server.accepts_uploads:
            self.respond(403)
        elif "uploads" in query:
            # A former leader and its successor may upload the same key concurrently.
            upload_id = os.urandom(8).hex()
            self.server.parts[upload_id] = {}
            self.respond(200, f"<InitiateMultipartUploadResult><UploadId>{upload_id}</UploadId></InitiateMultipartUploadResult>".encode())
        elif "partNumber" in query:
            self.server.parts[query["uploadId"]][int(query["partNumber"])] = body
            self.respond(200)
        elif "uploadId" in query:
            self.server.objects[key] = b"".join(part for _, part in sorted(self.server.parts.pop(query["uploadId"]).items()))
            self.respond(200, b"<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>")
        else:
            self.server.objects[key] = body
            self.respond(200)

    def list_objects(self, prefix: str) -> None:
        entries = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(content)}</Size><LastModified>2024-01-01T00:00:00Z</LastModified></Contents>"
            for key, content in sorted(self.server.objects.items())
            if key.startswith(prefix)
        )
        self.respond(200, f"<ListBucketResult>{entries}</ListBucketResult>".encode())

    def download(self, key: str) -> None:
        self.server.reads += self.command == "GET"
        content = self.server.objects.get(key)
        if content is None:
            self.respond(404)
        elif "range" in self.headers:
            first, last = self.headers["range"].removeprefix("bytes=").split("-")
            start = int(first) if first else max(0, len(content) - int(last))
            end = min(int(last) + 1, len(content)) if first and last else len(content)
            self.respond(206, content[start:end], f"bytes {start}-{end - 1}/{len(content)}")
        else:
            self.respond(200, content)

    def respond(self, status: int, body: bytes = b"", content_range: str | None = None) -> None:
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.send_header("etag", '"1"')
        self.send_header("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT")
        if content_range:
            self.send_header("content-range", content_range)
        self.end_headers()

        if self.command != "HEAD":
            self.wfile.write(body)

    def handle(self) -> None:
        # A node may be killed during a request.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def log_message(self, format: str, *arguments: object) -> None:
        pass
