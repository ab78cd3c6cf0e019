"""`topic copy` against pipelined sends to the same topic, and its peak memory for two backlog sizes."""

import json
import os
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from .consumers import Run
from .servers import Failed, Server, bench, hotfire, require_success

SOURCE_QUEUES = 4
TARGET_QUEUES = 16
PIPELINE = ["--connections", 4, "--in-flight", 64]
SAMPLE_SECONDS = 0.005


@dataclass
class Copy:
    """The measurements of one command."""

    messages_per_second: float
    peak_mb: float


def peak_mb(pid: int) -> float:
    """Returns the peak resident memory of a process, or 0 if the process has exited."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next((int(line.split()[1]) for line in lines if line.startswith("VmHWM")), 0) / 1024


def fill(server: Server, size: int, count: int) -> None:
    require_success(bench(server, "produce", "--topic", "source", *PIPELINE, "--size", size, "--count", count), count)


def copy(server: Server, count: int) -> Copy:
    """Copies a backlog of `count` messages. The time includes the startup and the checks of the command."""
    command = [hotfire(), "topic", "copy", "source", "target", "--group", "copy", "--json", "-n", server.namesrv]
    os.sync()
    began = time.monotonic()
    peak = 0.0
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        # The peak that `wait4` reports would include the memory of this interpreter before the `exec`.
        while process.poll() is None:
            peak = max(peak, peak_mb(process.pid))
            time.sleep(SAMPLE_SECONDS)
        seconds = time.monotonic() - began
        output, _ = process.communicate()
    # `bench produce` sends one more message before it starts to measure.
    if process.returncode != 0 or json.loads(output)["copied"] != count + 1:
        raise Failed(f"the copy of {count:,} messages exited with {process.returncode}: {output}")
    return Copy(count / seconds, peak)


def send_rate(server: Server, size: int, count: int) -> float:
    os.sync()
    figures = bench(server, "produce", "--topic", "target", *PIPELINE, "--size", size, "--count", count)
    return float(require_success(figures, count)["messagesPerSecond"])


def compare(run: Run) -> None:
    """Each round has a new broker, and alternates the order of the sends and the copy."""
    for size, count in {128: 2 * run.size["read"], 1024: run.size["read"]}.items():
        for number in range(run.rounds):
            with run.server("copy") as server:
                server.admin("topic", "create", "source", "--queues", SOURCE_QUEUES)
                server.admin("topic", "create", "target", "--queues", TARGET_QUEUES)
                server.admin("group", "create", "copy")
                fill(server, size, count // 10)
                small = copy(server, count // 10)
                fill(server, size, count)
                if number % 2:
                    large = copy(server, count)
                    sends = send_rate(server, size, count)
                else:
                    sends = send_rate(server, size, count)
                    large = copy(server, count)
                row = f"topic copy, {size} B"
                run.add(f"{row}: messages/s, copy / pipelined sends (target 0.5)", large.messages_per_second, sends)
                run.add(f"{row}: peak MB, {count:,} messages / a tenth (target 1)", large.peak_mb, small.peak_mb)
