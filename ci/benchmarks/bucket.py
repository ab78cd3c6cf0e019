"""An S3 bucket in memory that delays each request. It verifies nothing, so that it leaves the CPUs to the broker."""

import contextlib
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

DELAY_SECONDS = 0.03
PAGE_LEN = 1000


class Bucket(ThreadingHTTPServer):
    """A server on loopback with one bucket, whose keys need no escaping."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects: dict[str, bytes] = {}
        # While this is true, every response has status 503.
        self.is_down = False

    def listing(self, query: dict[str, str]) -> bytes:
        prefix, after = query["prefix"], query.get("continuation-token", "")
        keys = sorted(key for key in list(self.objects) if key.startswith(prefix) and key > after)
        if "delimiter" in query:
            names = sorted({key.removeprefix(prefix).split("/")[0] for key in keys})
            rows = [f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>" for name in names]
        else:
            fixed = "<ETag>0</ETag><LastModified>2020-01-01T00:00:00Z</LastModified>"
            sizes = {key: len(self.objects.get(key, b"")) for key in keys[:PAGE_LEN]}
            rows = [f"<Contents><Key>{key}</Key><Size>{size}</Size>{fixed}</Contents>" for key, size in sizes.items()]
            if len(keys) > PAGE_LEN:
                rows.append(f"<NextContinuationToken>{keys[PAGE_LEN - 1]}</NextContinuationToken>")
        namespace = "http://s3.amazonaws.com/doc/2006-03-01/"
        return f'<ListBucketResult xmlns="{namespace}">{"".join(rows)}</ListBucketResult>'.encode()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Bucket

    def key(self) -> str:
        return urlsplit(self.path).path.split("/", 2)[2]

    def do_PUT(self) -> None:
        length = int(self.headers["content-length"])
        if len(body := self.rfile.read(length)) == length:
            self.server.objects[self.key()] = body
            self.respond(200)

    def do_DELETE(self) -> None:
        self.server.objects.pop(self.key(), None)
        self.respond(204)

    def do_GET(self) -> None:
        if not self.key():
            self.respond(200, self.server.listing(dict(parse_qsl(urlsplit(self.path).query))))
        elif (body := self.server.objects.get(self.key())) is None:
            self.respond(404)
        elif "range" in self.headers:
            first, last = map(int, self.headers["range"].removeprefix("bytes=").split("-"))
            self.respond(206, memoryview(body)[first : last + 1])
        else:
            self.respond(200, body)

    def respond(self, status: int, body: bytes | memoryview = b"") -> None:
        time.sleep(DELAY_SECONDS)
        self.send_response_only(503 if self.server.is_down else status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        # The broker closes the connection of a request that it cancels.
        with contextlib.suppress(ConnectionError):
            super().handle()


@contextlib.contextmanager
def running_bucket() -> Iterator[Bucket]:
    with Bucket() as bucket:
        threading.Thread(target=bucket.serve_forever, daemon=True).start()
        try:
            yield bucket
        finally:
            bucket.shutdown()


if __name__ == "__main__":
    # `cargo xtask reference` runs this file, and reads the endpoint.
    with Bucket() as server:
        print(f"http://127.0.0.1:{server.server_port}", flush=True)
        server.serve_forever()
