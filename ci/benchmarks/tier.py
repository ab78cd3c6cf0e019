"""The costs and the speed of the backup and of tiered storage, with 30 ms added to each bucket request.

Each row names its target. Every ratio compares measurements that directly follow each other.
"""

import contextlib
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from .bucket import DELAY_SECONDS, Bucket, running_bucket
from .consumers import Run
from .servers import BENCH_SECONDS_MAX, Failed, Figures, Server, bench, hotfire

MIB, GIB = 1 << 20, 1 << 30
PACED = ["--rate", 20_000, "--connections", 8]
# The smallest segment size. The bucket needs 7 GB of memory for 100,000 segments.
SMALL_SEGMENT = 64 << 10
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
def started(
    run: Run, name: str, more: Sequence[str], *, keep: bool = False, master: Server | None = None
) -> Iterator[Server]:
    server = Server("hotfire", run.scratch / name, "ASYNC", "", ["brokerName=bench", *more], master)
    try:
        if not master:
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


def create_topic(server: Server, topic: str, *flags: str) -> None:
    line = [hotfire(), "topic", "create", topic, "--queues", "8", *flags, "-n", server.namesrv]
    subprocess.run(line, check=True, stdout=subprocess.DEVNULL)


def status(server: Server) -> Figures:
    return command("tier", "status", "-n", server.namesrv)[0]


def wait_until(what: str, is_done: Callable[[], bool], interval: float = 0.2) -> None:
    deadline = time.monotonic() + BENCH_SECONDS_MAX
    while not is_done():
        if time.monotonic() > deadline:
            raise Failed(f"timed out waiting for {what}")
        time.sleep(interval)


def fill(server: Server, topic: str, end: int, segment: int) -> int:
    """Sends until the log has reached `end`, and waits until the closed segments are released. Returns the log start."""
    while (missing := end - status(server)["logEnd"]) > 0:
        bench(server, "produce", "--topic", topic, "--size", 4096, "--count", min(missing // 4096 + 1, 50_000))
    start = end - end % segment - segment
    wait_until("the release of the segments", lambda: status(server)["logStart"] >= start)
    return start


def tailing(run: Run, name: str, more: Sequence[str], bucket: Bucket | None) -> Figures:
    """Sends to tailing consumers. With a bucket, the log is backed up and packed, and then restored."""
    with started(run, name, more) as server:
        create_topic(server, "tailing", *(["--retention", "365d"] if bucket else []))
        os.sync()
        before = server.cpu_seconds()
        figures = bench(server, "latency", "--topic", "tailing", *PACED, "--duration", f"{run.size['tailing']}s")
        figures["memory"], end = server.memory_mb(), status(server)["logEnd"]
        if bucket:
            closed = end - end % run.size["tailing segment"]
            wait_until(
                "the uploads", lambda: (it := status(server))["packedTo"] >= closed and (it["backedUpTo"] or 0) >= end
            )
            run.add("tier: PUTs per GiB (at most 120)", bucket.puts * GIB / end)
        figures["seconds per GiB"] = (server.cpu_seconds() - before) * GIB / end
    return figures


def sends_and_restore(run: Run) -> None:
    for _ in range(run.rounds):
        plain = [f"mappedFileSizeCommitLog={run.size['tailing segment']}"]
        with running_bucket() as bucket:
            tiered = [*plain, *settings(run, bucket)]
            off, on = tailing(run, "off", plain, None), tailing(run, "on", tiered, bucket)
            run.add(
                "tier: P99 of sends, on / off (at most 1.2)", on["latencyMicros"]["p99"], off["latencyMicros"]["p99"]
            )
            run.add("tier: added CPU seconds per GiB (at most 3)", on["seconds per GiB"] - off["seconds per GiB"])
            run.add("tier: added MiB of memory without reads (at most 128)", on["memory"] - off["memory"])
            target = run.scratch / "restored"
            restored = command(
                "store", "restore", "--data", target, *(f"--set={it}" for it in ["brokerName=bench", *tiered])
            )[0]
            shutil.rmtree(target)
            run.add(
                "tier: restore, MiB/s (at least 150)",
                (restored["logEnd"] - restored["logStart"]) / MIB / restored["seconds"],
            )


def replay(run: Run) -> None:
    """Replays 8 queues with an empty cache, beside producers."""
    with running_bucket() as bucket:
        segment = run.size["segment"]
        tiered = [f"mappedFileSizeCommitLog={segment}", *settings(run, bucket), *RELEASING]
        with started(run, "replay", tiered, keep=True) as server:
            create_topic(server, "history", "--retention", "365d")
            count = fill(server, "history", 4 * segment, segment) // 4500
        for number in range(run.rounds):
            with started(run, "replay", tiered, keep=number + 1 < run.rounds) as server, ThreadPoolExecutor() as pool:
                load = ["produce", "--topic", "steady", *PACED, "--duration", f"{run.size['send']}s"]
                alone, memory = bench(server, *load), server.memory_mb()
                replaying = pool.submit(
                    bench, server, "consume", "--topic", "history", "--connections", 8, "--count", count
                )
                meanwhile = bench(server, *load)
                run.add(
                    "tier: replay, MiB/s of bodies (at least 150)", replaying.result()["messagesPerSecond"] * 4096 / MIB
                )
                run.add(
                    "tier: P99 of sends, replay / alone (at most 2)",
                    meanwhile["latencyMicros"]["p99"],
                    alone["latencyMicros"]["p99"],
                )
                run.add("tier: added MiB of memory after a replay (at most 384)", server.memory_mb() - memory)


def start_seconds(run: Run, name: str, more: Sequence[str]) -> tuple[float, float]:
    """Returns the times until a master accepts a send, and until an empty slave has that master's log."""
    began = time.monotonic()
    with started(run, name, [*more, "brokerRole=ASYNC_MASTER"], keep=True) as master:
        startup, end, began = time.monotonic() - began, status(master)["logEnd"], time.monotonic()

        def has_log() -> bool:
            members = command("replicas", "-n", master.namesrv)
            return any(it["id"] == 1 and it["status"] and it["status"]["end"] >= end for it in members)

        with started(run, "slave", [*more, "brokerRole=SLAVE", "brokerId=1"], master=master):
            wait_until("the slave", has_log, 0.02)
            return startup, time.monotonic() - began


def many_segments(run: Run) -> None:
    """Measures the first read, the startup and an empty replica with a large manifest of small segments."""
    plain, count = [f"mappedFileSizeCommitLog={SMALL_SEGMENT}"], run.size["segments"]
    with running_bucket() as bucket:
        tiered = [*plain, *settings(run, bucket), *RELEASING]

        def grow(segments: int) -> None:
            bucket.delay = 0
            with started(run, "many", tiered, keep=True) as server:
                for reached in [*range(2000, segments, 2000), segments]:
                    fill(server, "history", (reached + 1) * SMALL_SEGMENT, SMALL_SEGMENT)
            bucket.delay = DELAY_SECONDS

        with started(run, "many", tiered, keep=True) as server:
            create_topic(server, "history", "--retention", "365d")
        grow(count // 10)
        for _ in range(run.rounds):
            with started(run, "many", tiered, keep=True) as server:
                began = time.monotonic()
                command("consume", "-t", "history", "--queue", 0, "--from", "first", "--max", 1, "-n", server.namesrv)
                run.add(f"tier: first message of {count // 10:,} segments, s (at most 1.5)", time.monotonic() - began)
        grow(count)
        for _ in range(run.rounds):
            off, on = start_seconds(run, "few", plain), start_seconds(run, "many", tiered)
            for what, without, with_tier in zip(("startup", "empty replica"), off, on, strict=True):
                run.add(f"tier: {what} with {count:,} segments, added s (at most 1)", with_tier - without)


PARTS = {"sends and restore": sends_and_restore, "replay": replay, "many segments": many_segments}
