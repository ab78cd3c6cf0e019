"""Runs the cluster of `cargo xtask reference`, and reads its counters."""

import contextlib
import json
import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .servers import Failed, cpu_seconds, metric, scrape


@dataclass
class Node:
    pid: int
    broker: str
    grpc: str
    metrics: str

    def is_leader(self) -> bool:
        return metric(scrape(self.metrics), "hotfire_leader") == 1

    def writes(self) -> int:
        return int(re.findall(r"syscw: (\d+)", Path(f"/proc/{self.pid}/io").read_text())[0])


class Cluster:
    """A running reference cluster. The first of its nodes is the leader."""

    def __init__(self, binary: str, description: dict[str, Any]) -> None:
        self.binary = binary
        self.namesrv: str = description["namesrv"]
        self.operator: dict[str, str] = description["operator"]
        nodes = [Node(node["pid"], node["broker"], node["grpc"], node["metrics"]) for node in description["nodes"]]
        self.nodes = sorted(nodes, key=Node.is_leader, reverse=True)

    def apply(self, file: Path) -> None:
        keys = {"HOTFIRE_ACCESS_KEY": self.operator["accessKey"], "HOTFIRE_SECRET_KEY": self.operator["secretKey"]}
        command = [self.binary, "apply", str(file), "--tls", "-n", self.namesrv]
        done = subprocess.run(command, env=os.environ | keys, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Failed(f"failed to apply {file}: {done.stderr}")

    def process_counters(self) -> dict[str, float]:
        """Returns the totals that the kernel keeps. Reading them costs the nodes nothing."""
        return {
            "CPU µs": sum(cpu_seconds(node.pid) for node in self.nodes) * 1e6,
            "leader's CPU µs": cpu_seconds(self.nodes[0].pid) * 1e6,
            "writes": sum(node.writes() for node in self.nodes),
        }

    def log_counters(self) -> dict[str, float]:
        """Returns the totals of the leader's CommitLog."""
        page = scrape(self.nodes[0].metrics)
        if metric(page, "hotfire_leader") != 1:
            raise Failed("the leader changed during the benchmark")
        return {
            "append lock µs": metric(page, "hotfire_store_append_lock_seconds_total") * 1e6,
            "flushes": metric(page, "hotfire_flush_seconds_count"),
            "log bytes": metric(page, "rocketmq_brokeruntime_commitlog_maxoffset"),
        }


@contextlib.contextmanager
def reference_cluster(binary: str, scratch: Path) -> Iterator[Cluster]:
    # The cluster runs until this process closes the pipe or exits. xtask gives its command no standard input.
    reader, writer = os.pipe()
    script = f'echo "$HOTFIRE_REFERENCE"; cat <&{reader}'
    command = [os.environ["XTASK"], "reference", "--", "bash", "-c", script]
    environment = os.environ | {"HOTFIRE": binary, "TMPDIR": str(scratch)}
    with (
        open(reader),
        subprocess.Popen(command, env=environment, pass_fds=[reader], stdout=subprocess.PIPE, text=True) as xtask,
        open(writer, "w"),
    ):
        assert xtask.stdout
        description = xtask.stdout.readline().strip()
        if not description:
            raise Failed(f"failed to start the reference cluster with {binary}")
        yield Cluster(binary, json.loads(Path(description).read_text()))
