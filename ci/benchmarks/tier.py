"""Starts a broker with a bucket, fills its log, and runs commands against it."""

import contextlib
import json
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence

from .bucket import Bucket
from .consumers import Run
from .servers import BENCH_SECONDS_MAX, Failed, Figures, Server, bench, hotfire

MIB = 1 << 20
# The leader releases each segment as soon as it is packed.
RELEASING = [
    "tierLocalTime=0",
    "cleanResourceInterval=100",
    "flushConsumerOffsetInterval=500",
    "deleteCommitLogFilesInterval=0",
]


def settings(run: Run, bucket: Bucket) -> list[str]:
    credentials = run.scratch / "credentials"
    credentials.write_text("accessKey=bench\nsecretKey=bench\n")
    return [
        "tierUrl=s3://bench",
        f"tierEndpoint=http://127.0.0.1:{bucket.server_port}",
        f"tierCredentialsFile={credentials}",
    ]


@contextlib.contextmanager
def started(run: Run, name: str, more: Sequence[str], *, keep: bool = False) -> Iterator[Server]:
    server = Server("hotfire", run.scratch / name, "ASYNC", "", ["brokerName=bench", *more])
    try:
        server.wait_until_writable()
        yield server
    finally:
        server.stop()
        if not keep:
            shutil.rmtree(server.directory, ignore_errors=True)


def command(*arguments: object) -> list[Figures]:
    line = [hotfire(), *map(str, arguments), "--json"]
    output = subprocess.run(line, check=True, stdout=subprocess.PIPE, text=True, timeout=BENCH_SECONDS_MAX).stdout
    return [json.loads(row) for row in output.splitlines()]


def create_topic(server: Server, topic: str) -> None:
    line = [hotfire(), "topic", "create", topic, "--queues", "8", "-n", server.namesrv]
    subprocess.run(line, check=True, stdout=subprocess.DEVNULL)


def status(server: Server) -> Figures:
    return command("tier", "status", "-n", server.namesrv)[0]


def wait_until(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + BENCH_SECONDS_MAX
    while not is_done():
        if time.monotonic() > deadline:
            raise Failed(f"timed out waiting for {what}")
        time.sleep(0.2)


def fill(server: Server, topic: str, end: int, segment: int) -> None:
    """Sends until the log has reached `end`, and waits until the closed segments are released."""
    while (missing := end - status(server)["logEnd"]) > 0:
        bench(server, "produce", "--topic", topic, "--size", 4096, "--count", min(missing // 4096 + 1, 50_000))
    start = end - end % segment - segment
    wait_until("the release of the segments", lambda: status(server)["logStart"] >= start)
