"""Compares a single broker with Kafka. Each server gets the same messages from its own client."""

import contextlib
import os
import shutil
import signal
import time
from collections.abc import Iterator
from dataclasses import dataclass

from . import jit
from .comparisons import COMPILING
from .consumers import Run
from .kafka_server import NAME, Kafka
from .servers import STOP_SECONDS_MAX, Failed, Figures, Server, bench, note, require_success
from .table import Table

CONNECTIONS = 16
BATCHING_CONNECTIONS = 2
READERS = 4
RATE = 10_000
READS = "catch-up reads, 1 KiB"
LATENCY = "10,000/s with tailing consumers"


@dataclass(frozen=True)
class Sends:
    """A load of `count` messages. `batch` is the number in one of hotfire's requests, or 0 for synchronous sends."""

    work: str
    size: int
    count: int
    batch: int = 0
    is_durable: bool = False


READ_SENDS = Sends("batched sends, 1 KiB", 1024, 1_000_000, batch=256)
SENDS = [
    Sends("batched sends, 128 B", 128, 2_000_000, batch=1024),
    READ_SENDS,
    Sends("batched sends, 64 KiB", 65_536, 16_000, batch=4),
    Sends("synchronous sends, 16×1", 1024, 40_000),
    Sends("durable synchronous sends, 16×1", 1024, 10_000, is_durable=True),
]


def scaled(run: Run, count: int) -> int:
    """Reduces a count for `--quick`."""
    return max(count * run.size["read"] // READ_SENDS.count, 100)


def add(table: Table, name: str, work: str, figures: Figures, has_latency: bool) -> None:
    rate = {} if work == LATENCY else {"messages/s": figures["messagesPerSecond"]}
    latency = {rank: figures[rank] for rank in ("P50 ms", "P99 ms")} if has_latency else {}
    table.add(name, work, **rate, **latency, **{"server CPU-µs": figures["cpu"]})


@contextlib.contextmanager
def kafka_topic(kafka: Kafka, is_durable: bool = False) -> Iterator[str]:
    topic = f"topic-{time.time_ns()}"
    kafka.run("create", topic, int(is_durable))
    os.sync()
    yield topic
    kafka.run("delete", topic)
    # The deletion must not count towards the next load.
    deadline = time.monotonic() + STOP_SECONDS_MAX
    while any(kafka.directory.glob(f"{topic}-*")):
        if time.monotonic() > deadline:
            raise Failed(f"Kafka has not deleted {topic}")
        time.sleep(0.1)


def load_kafka(run: Run, table: Table, kafka: Kafka) -> None:
    for load in SENDS:
        count = scaled(run, load.count)
        with kafka_topic(kafka, load.is_durable) as topic:
            if load.batch:
                figures = kafka.run("batches", topic, load.size, count, BATCHING_CONNECTIONS)
            else:
                figures = kafka.run("single", topic, load.size, count, CONNECTIONS)
            add(table, NAME, load.work, figures, has_latency=not load.batch)
            if load == READ_SENDS:
                os.sync()
                add(table, NAME, READS, kafka.run("consume", topic, count, READERS), has_latency=False)
    with kafka_topic(kafka) as topic:
        figures = kafka.run("latency", topic, 1024, RATE * run.size["send"], RATE)
        add(table, NAME, LATENCY, figures, has_latency=True)


@contextlib.contextmanager
def hotfire_topic(run: Run, is_durable: bool = False) -> Iterator[Server]:
    with run.server("beside-kafka", flush="SYNC" if is_durable else "ASYNC") as server:
        server.admin("topic", "create", "versus", "--queues", 8)
        bench(server, "produce", "--topic", "warm-up", "--size", 16, "--duration", "1s")
        os.sync()
        yield server


def load_hotfire(run: Run, table: Table) -> None:
    for load in SENDS:
        count = scaled(run, load.count)
        shape = (
            ["--connections", BATCHING_CONNECTIONS, "--in-flight", 4]
            if load.batch
            else ["--connections", CONNECTIONS, "--in-flight", 1]
        )
        sends = ["--topic", "versus", "--size", load.size, "--count", count, "--batch", load.batch or 1, *shape]
        with hotfire_topic(run, load.is_durable) as server:
            figures = require_success(bench(server, "produce", *sends), count)
            figures |= {f"{rank} ms": figures["latencyMicros"][rank.lower()] / 1000 for rank in ("P50", "P99")}
            add(table, "hotfire", load.work, figures, has_latency=not load.batch)
            if load == READ_SENDS:
                os.sync()
                figures = bench(server, "consume", "--topic", "versus", "--connections", READERS, "--count", count)
                add(table, "hotfire", READS, require_success(figures, count), has_latency=False)
    with hotfire_topic(run) as server:
        paced = ["--rate", RATE, "--count", RATE * run.size["send"], "--connections", 1]
        figures = require_success(bench(server, "latency", "--topic", "versus", *paced))
        figures |= {f"{rank} ms": figures[f"late {rank} ms"] for rank in ("P50", "P99")}
        add(table, "hotfire", LATENCY, figures, has_latency=True)


def measure(run: Run, table: Table) -> None:
    kafka = Kafka(run.scratch / "kafka")
    try:
        jit.warm_up(kafka, lambda: load_kafka(run, Table(), kafka), run.size)
        for number in range(run.rounds):
            note(f"  round {number + 1} of {run.rounds}")
            percent = jit.compiler_percent(kafka, lambda: load_kafka(run, table, kafka))
            table.add(NAME, "all loads", **{COMPILING: percent})
            # Kafka's background work must not slow down hotfire.
            os.kill(kafka.pid, signal.SIGSTOP)
            load_hotfire(run, table)
            os.kill(kafka.pid, signal.SIGCONT)
    finally:
        kafka.stop()
        shutil.rmtree(kafka.directory, ignore_errors=True)
