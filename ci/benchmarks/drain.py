"""The number of messages that one Java gRPC push consumer drains per flush of a busy log.

strace delays every flush, so that the consumer waits for commits and not for a CPU.
"""

import json
import os
import subprocess
import time
from typing import Literal

from .clients import await_deliveries, background, java_sdk, push_consumer
from .consumers import Run
from .production import sample
from .servers import Failed, Server, bench, hotfire, require_success

FLUSH_SECONDS = 0.1
# With --daemonize, the server keeps the id of the process that was started.
SLOW_FLUSHES = [
    *("strace", "--daemonize", "--follow-forks", "--seccomp-bpf", f"--output={os.devnull}"),
    *("--trace=fdatasync,msync", f"--inject=fdatasync,msync:delay_exit={FLUSH_SECONDS}s"),
]


def send_distinct_keys(server: Server, topic: str, count: int) -> None:
    """Sends messages that each have their own message group."""
    messages = ({"body": "x", "properties": {"__SHARDINGKEY": str(number)}} for number in range(count))
    command = [hotfire(), "produce", "-n", server.namesrv, "-t", topic, "--input", "json", "--ordered-by", "nothing"]
    lines = "".join(f"{json.dumps(message)}\n" for message in messages)
    subprocess.run(command, input=lines, text=True, check=True, capture_output=True)


def messages_per_flush(run: Run, server: Server, name: Literal["concurrent", "fifo", "parallel-fifo"]) -> float:
    is_fifo = name != "concurrent"
    is_parallel = name == "parallel-fifo"
    flushes = run.size["flushes"]
    warm_up = {"concurrent": 20 * flushes, "fifo": 2, "parallel-fifo": 100}[name]
    backlog = 200 * flushes
    server.admin("topic", "create", name, "--queues", 1 if is_fifo else 8)
    server.admin("group", "create", name, *(["--ordered"] if is_fifo else []))
    if is_parallel:
        send_distinct_keys(server, name, backlog)
    else:
        require_success(bench(server, "produce", "--topic", name, "--size", 16, "--batch", 20, "--count", backlog))
    other_traffic = ["--topic", "other", "--connections", 1, "--rate", 100, "--duration", "10m"]
    with background("bench", "produce", "-n", server.namesrv, *other_traffic), java_sdk(run.scratch) as sdk:
        received = push_consumer(sdk, f"127.0.0.1:{server.grpc}", name, name, tls=False, accelerated=is_parallel)
        await_deliveries(received, warm_up)
        flushes_before = sample(server, "hotfire_flush_seconds_count")
        received_before = received()
        time.sleep(flushes * FLUSH_SECONDS)
        flushed = sample(server, "hotfire_flush_seconds_count") - flushes_before
        if received() >= backlog:
            raise Failed("the backlog ended during the measurement")
        return (received() - received_before) / flushed


def measure(run: Run) -> None:
    results = {}
    for kind in run.kinds():
        with run.server("drained", kind, flush="SYNC", wrapper=SLOW_FLUSHES) as server:
            results[kind] = {
                "concurrent, eight queues": messages_per_flush(run, server, "concurrent"),
                "FIFO, one queue": messages_per_flush(run, server, "fifo"),
                "parallel FIFO, one queue": messages_per_flush(run, server, "parallel-fifo"),
            }
    run.compare("messages per flush of a Java push consumer", results)
