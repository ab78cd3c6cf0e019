"""The loads of the main results, and their reference measurements."""

import mmap
import os
import shutil
import tempfile
import time
from pathlib import Path

from .servers import FLOOR, Server, Size, bench, metric, scrape, warm_up
from .setups import account
from .table import Table

PIPELINED = "sends, 16×64"
CONNECTIONS = "sends, 1,000×1, 512 B"
TAILING = "20,000/s with tailing consumers"
TRANSACTIONS = "half message and commit, 16×64"
BATCHES = "batches of 32, 8×16"
LOADS: dict[str, list[object]] = {
    PIPELINED: ["produce", "--topic", "pipelined", "--connections", 16, "--in-flight", 64],
    CONNECTIONS: ["produce", "--topic", "connections", "--connections", 1000, "--in-flight", 1, "--size", 512],
    TAILING: ["latency", "--topic", "tailing", "--rate", 20_000],
    TRANSACTIONS: ["transactions", "--topic", "transactions", "--connections", 16, "--in-flight", 64],
    BATCHES: ["produce", "--topic", "batches", "--batch", 32, "--connections", 8, "--in-flight", 16],
}


def measure(table: Table, name: str, server: Server, size: Size) -> None:
    """Measures every load once. A JVM first runs all of them without recording the results."""
    warm_up(server, ["produce", "--topic"], size)
    if not server.is_ours and not server.is_warm:
        run_loads(Table(), name, server, {**size, "send": 2 * size["warm"]})
    run_loads(table, name, server, size)


def run_loads(table: Table, name: str, server: Server, size: Size) -> None:
    for work, load in LOADS.items():
        # The previous load's unflushed data must not slow down this one.
        os.sync()
        before = sample(server, "hotfire_store_append_lock_seconds_total"), log_bytes(server)
        figures = bench(server, *load, "--duration", f"{size['send']}s")
        if work == TAILING:
            late = {f"end-to-end {it} ms": figures[f"late {it} ms"] for it in ("P50", "P99")}
            table.add(name, work, **late, **{"server CPU-µs": figures["cpu"]})
        else:
            table.add_sends(name, work, figures)
        if server.is_ours:
            held = sample(server, "hotfire_store_append_lock_seconds_total") - before[0]
            table.add(name, work, **{"append lock µs": held * 1e6 / figures["messages"]})
        if server.is_ours and work == TRANSACTIONS:
            table.add(name, work, **{"log KB": (log_bytes(server) - before[1]) / figures["messages"] / 1e3})
        if server.is_ours and work == BATCHES:
            table.add(name, work, **{"log MB/s": (log_bytes(server) - before[1]) / figures["seconds"] / 1e6})
        if work == PIPELINED:
            os.sync()
            catch_up(table, name, server, size)


def catch_up(table: Table, name: str, server: Server, size: Size) -> None:
    read = bench(server, "consume", "--topic", "pipelined", "--connections", 4, "--count", size["read"])
    table.add(name, "catch-up reads", **{"messages/s": read["messagesPerSecond"], "server CPU-µs": read["cpu"]})


def log_bytes(server: Server) -> float:
    return sample(server, "rocketmq_brokeruntime_commitlog_maxoffset")


def sample(server: Server, name: str) -> float:
    """Returns the value of one of hotfire's metrics, or 0 for another server."""
    if not server.is_ours:
        return 0
    return metric(scrape(f"http://127.0.0.1:{server.metrics}/metrics"), name)


def references(table: Table, scratch: Path, size: Size) -> None:
    """Measures what the main results are compared with: the floor, the device, and unsigned sends."""
    duration = ["--duration", f"{size['send']}s"]
    floor = Server(FLOOR, scratch / "floor", "", "")
    try:
        for work in (PIPELINED, CONNECTIONS, TRANSACTIONS, BATCHES):
            table.add_sends(FLOOR, work, bench(floor, *LOADS[work], *duration))
        catch_up(table, FLOOR, floor, size)
        # The floor delivers no new messages, so it serves only the producers of this load.
        figures = bench(floor, "produce", *LOADS[TAILING][1:], *duration)
        values = {"end-to-end P99 ms": figures["latencyMicros"]["p99"] / 1000, "server CPU-µs": figures["cpu"]}
        table.add(FLOOR, TAILING, **values)
    finally:
        floor.stop()
    table.add(FLOOR, BATCHES, **{"log MB/s": measure_writes(scratch, size, os.O_DIRECT)[0] / 1e6})
    rate, cpu_per_byte = measure_writes(scratch, size, 0)
    table.add(FLOOR, BATCHES, **{"page cache MB/s": rate / 1e6, "page cache CPU-µs per KB": cpu_per_byte * 1e9})
    unsigned = send_rate(scratch, size, [])
    with account(scratch / "accounts.yml") as settings:
        table.add(
            "hotfire", "signed sends, 16×64", **{"of the unsigned rate": send_rate(scratch, size, settings) / unsigned}
        )


def send_rate(scratch: Path, size: Size, settings: list[str]) -> float:
    os.sync()
    server = Server("hotfire", scratch / "signed", "ASYNC", "", settings)
    try:
        server.wait_until_writable()
        warm_up(server, ["produce", "--topic"], size)
        os.sync()
        return float(bench(server, *LOADS[PIPELINED], "--duration", f"{size['send']}s")["messagesPerSecond"])
    finally:
        server.stop()
        shutil.rmtree(server.directory, ignore_errors=True)


def measure_writes(scratch: Path, size: Size, flags: int) -> tuple[float, float]:
    """Returns the bytes per second and the CPU seconds per byte of durable writes of 8 MiB to a new file."""
    length, count = 8 << 20, 40 * size["send"]
    with tempfile.TemporaryDirectory(dir=scratch) as directory, mmap.mmap(-1, length) as source:
        source.write(os.urandom(length))
        file = os.open(f"{directory}/device", os.O_CREAT | os.O_WRONLY | flags)
        try:
            os.posix_fallocate(file, 0, length * count)
            began, cpu_began = time.monotonic(), time.process_time()
            for number in range(count):
                os.pwrite(file, source, number * length)
                os.fdatasync(file)
            total = length * count
            return total / (time.monotonic() - began), (time.process_time() - cpu_began) / total
        finally:
            os.close(file)
