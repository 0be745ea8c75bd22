"""An in-memory object store that follows Amazon's documentation of S3, apart from signatures.

Source: the Amazon S3 API Reference, for PutObject, GetObject, ListObjectsV2 and the multipart upload.
"""

import base64
import dataclasses
import hashlib
import os
import re
import threading
import time
import zlib
from collections.abc import Callable
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.sax.saxutils import escape

from namespaces import ROUTER_IP
from s3_server import Handler, S3Server

from .store_faults import Fault, StoreFaults

BUCKET = "backups"
REGIONAL_HOST = "s3.test"
PAGE_KEYS_MAX = 1000
PART_BYTES_MIN = 5 << 20
CHECKSUMS: dict[str, Callable[[bytes], bytes]] = {
    "content-md5": lambda body: hashlib.md5(body).digest(),
    "x-amz-checksum-crc32": lambda body: zlib.crc32(body).to_bytes(4),
    "x-amz-checksum-sha1": lambda body: hashlib.sha1(body).digest(),
    "x-amz-checksum-sha256": lambda body: hashlib.sha256(body).digest(),
}


class S3Error(Exception):
    def __init__(self, status: int, code: str) -> None:
        self.response = Response(status, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode())


@dataclasses.dataclass
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = dataclasses.field(default_factory=dict)


class S3Store(S3Server):
    """Has the bucket BUCKET, which is named either in the path or in front of REGIONAL_HOST."""

    def __init__(self) -> None:
        super().__init__({}, ROUTER_IP)
        self.RequestHandlerClass = S3Handler
        self.lock = threading.Lock()
        self.faults = StoreFaults()
        # A bucket with a default retention rejects a PUT without a checksum.
        self.has_object_lock = False
        # Runs with the client's address before a PUT takes effect.
        self.before_write: Callable[[str], object] = lambda _: None
        # Runs after an object has been stored, and before the response is sent.
        self.on_write: Callable[[], object] = lambda: None


def _etag(content: bytes) -> str:
    return f'"{len(content):x}-{zlib.crc32(content):08x}"'


class S3Handler(Handler):
    server: S3Store
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def dispatch(self) -> None:
        length = int(self.headers.get("content-length", 0))
        self.body = self.rfile.read(length)
        if len(self.body) < length:
            raise ConnectionError("the request is incomplete")

        url = urlsplit(self.path)
        self.query = dict(parse_qsl(url.query, keep_blank_values=True))
        is_conditional_write = self.command in ("PUT", "POST") and ("if-match" in self.headers or "if-none-match" in self.headers)
        delay_s, self.fault = self.server.faults.draw(self.client_address[0], is_conditional_write)
        time.sleep(delay_s)
        if self.command == "PUT":
            self.server.before_write(self.client_address[0])

        try:
            if self.fault.error:
                raise S3Error(*self.fault.error)
            with self.server.lock:
                response = self._execute(self._parse_key(unquote(url.path)))
        except S3Error as error:
            response = error.response

        if self.command == "PUT" and response.status == 200:
            self.server.on_write()
        self._send(response)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = dispatch

    def _parse_key(self, path: str) -> str:
        bucket, is_virtual, _ = self.headers["host"].partition(f".{REGIONAL_HOST}")
        key = path.removeprefix("/")
        if not is_virtual:
            bucket, _, key = key.partition("/")

        if bucket != BUCKET:
            raise S3Error(404, "NoSuchBucket")
        return key

    def _execute(self, key: str) -> Response:
        if "uploads" in self.query or "uploadId" in self.query:
            return self._execute_multipart(key)
        if "list-type" in self.query:
            return self._list()
        if self.command in ("GET", "HEAD"):
            return self._read(key)
        if self.command == "DELETE":
            self.server.objects.pop(key, None)
            return Response(204)
        if self.command != "PUT" or "x-amz-copy-source" in self.headers:
            raise S3Error(501, "NotImplemented")

        checksums = self._verify_checksums()
        return Response(200, headers={"etag": self._store(key, self.body), **checksums})

    def _execute_multipart(self, key: str) -> Response:
        uploads = self.server.parts
        if "uploads" in self.query:
            upload_id = os.urandom(8).hex()
            uploads[upload_id] = {}
            return Response(200, f"<InitiateMultipartUploadResult><UploadId>{upload_id}</UploadId></InitiateMultipartUploadResult>".encode())

        upload_id = self.query["uploadId"]
        if upload_id not in uploads:
            raise S3Error(404, "NoSuchUpload")
        if self.command == "DELETE":
            del uploads[upload_id]
            return Response(204)
        if self.command == "PUT":
            checksums = self._verify_checksums()
            uploads[upload_id][int(self.query["partNumber"])] = self.body
            return Response(200, headers={"etag": _etag(self.body), **checksums})

        parts = [uploads[upload_id].get(int(number)) for number in re.findall(rb"<PartNumber>(\d+)<", self.body)]
        if not parts or None in parts:
            raise S3Error(400, "InvalidPart")
        if any(len(part or b"") < PART_BYTES_MIN for part in parts[:-1]):
            raise S3Error(400, "EntityTooSmall")

        etag = self._store(key, b"".join(part or b"" for part in parts))
        del uploads[upload_id]
        return Response(200, f"<CompleteMultipartUploadResult><ETag>{etag}</ETag></CompleteMultipartUploadResult>".encode())

    def _verify_checksums(self) -> dict[str, str]:
        """Returns the request's checksum headers."""
        headers = {name.lower(): value for name, value in self.headers.items()}
        checksums = {name: value for name, value in headers.items() if re.fullmatch(r"content-md5|x-amz-checksum-(crc|sha).*", name)}
        if self.server.has_object_lock and not checksums:
            raise S3Error(400, "InvalidRequest")

        for name, value in checksums.items():
            if name not in CHECKSUMS:
                raise S3Error(501, "NotImplemented")
            if base64.b64encode(CHECKSUMS[name](self.body)).decode() != value:
                raise S3Error(400, "BadDigest")
        return checksums

    def _store(self, key: str, content: bytes) -> str:
        if "if-match" in self.headers:
            self._require_match(key)
        if self.headers.get("if-none-match") == "*" and key in self.server.objects:
            raise S3Error(412, "PreconditionFailed")

        self.server.objects[key] = content
        return _etag(content)

    def _require_match(self, key: str) -> tuple[bytes, str]:
        """Returns an object and its ETag, unless it is missing or differs from `If-Match`."""
        content = self.server.objects.get(key)
        if content is None:
            raise S3Error(404, "NoSuchKey")

        etag = _etag(content)
        if self.headers.get("if-match", "*") not in ("*", etag):
            raise S3Error(412, "PreconditionFailed")
        return content, etag

    def _read(self, key: str) -> Response:
        content, etag = self._require_match(key)
        headers = {"etag": etag, "last-modified": "Mon, 01 Jan 2024 00:00:00 GMT"}
        if self.headers.get("if-none-match") == etag:
            return Response(304, headers=headers)
        if "range" not in self.headers:
            return Response(200, content, headers)

        first, last = self.headers["range"].removeprefix("bytes=").split("-")
        start = int(first) if first else max(0, len(content) - int(last))
        end = min(int(last) + 1, len(content)) if first and last else len(content)
        if start >= len(content):
            raise S3Error(416, "InvalidRange")
        return Response(206, content[start:end], headers | {"content-range": f"bytes {start}-{end - 1}/{len(content)}"})

    def _list(self) -> Response:
        prefix = self.query.get("prefix", "")
        delimiter = self.query.get("delimiter")
        after = bytes.fromhex(self.query.get("continuation-token", "")).decode() or self.query.get("start-after", "")

        entries = {}
        for key, content in self.server.objects.items():
            if not key.startswith(prefix):
                continue
            if delimiter and (end := key.find(delimiter, len(prefix))) >= 0:
                entries[key[: end + 1]] = f"<CommonPrefixes><Prefix>{escape(key[: end + 1])}</Prefix></CommonPrefixes>"
            else:
                fields = f"<Key>{escape(key)}</Key><Size>{len(content)}</Size><ETag>{_etag(content)}</ETag>"
                entries[key] = f"<Contents>{fields}<LastModified>2024-01-01T00:00:00Z</LastModified></Contents>"

        names = sorted(name for name in entries if name > after)
        page = names[: min(int(self.query.get("max-keys", PAGE_KEYS_MAX)), self.server.faults.page_keys_max or PAGE_KEYS_MAX)]
        is_truncated = len(page) < len(names)

        body = f"<IsTruncated>{str(is_truncated).lower()}</IsTruncated>" + "".join(entries[name] for name in page)
        if is_truncated:
            body += f"<NextContinuationToken>{page[-1].encode().hex()}</NextContinuationToken>"
        return Response(200, f"<ListBucketResult>{body}</ListBucketResult>".encode())

    def _send(self, response: Response) -> None:
        if self.fault is Fault.LOST_RESPONSE:
            raise ConnectionError("the response is lost")
        if self.fault is Fault.ERROR_AFTER_EXECUTION:
            response = S3Error(500, "InternalError").response

        self.send_response(response.status)
        for name, value in (response.headers | {"content-length": str(len(response.body))}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "HEAD":
            return

        if self.fault is Fault.CUT_RESPONSE:
            self.wfile.write(response.body[: len(response.body) // 2])
            raise ConnectionError("the response is cut")
        self.wfile.write(response.body)
