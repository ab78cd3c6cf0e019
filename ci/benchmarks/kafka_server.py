"""Runs a single Kafka broker from Maven Central, and its Java client."""

import json
import os
import select
import subprocess
from pathlib import Path

from .servers import BENCH_SECONDS_MAX, ROOT, Failed, Figures, Server, free_ports

VERSION = "4.4.0"
NAME = f"Kafka {VERSION}"
SOURCE = Path(__file__).parent / "kafka_load"
# The flags of Kafka's own kafka-run-class.sh, with the heap that RocketMQ gets.
JVM = [
    *("-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"),
    *("-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15", "-XX:+AlwaysPreTouch", "-Xms4g", "-Xmx4g"),
]
# Any valid ID suffices.
CLUSTER_ID = "aG90ZmlyZS12ZXJzdXMtMQ"


def class_path() -> str:
    """Downloads the jars once."""
    jars = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "interop" / f"kafka-{VERSION}"
    if not (jars / "complete").exists():
        maven = ["mvn", "-q", "-B", "-f", str(SOURCE / "pom.xml"), f"-Dkafka.version={VERSION}"]
        subprocess.run([*maven, "dependency:copy-dependencies", f"-DoutputDirectory={jars}"], check=True)
        (jars / "complete").touch()
    return f"{jars}/*"


class Kafka(Server):
    """A broker that is its own controller, and a client process that runs the commands of `Load.java`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.log = directory.with_suffix(".log")
        self.port, controller = free_ports(2)
        self.is_ours = False
        self.is_warm = False
        self.replicas = []
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller}",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{controller}",
            "controller.listener.names": "CONTROLLER",
            "log.dirs": directory,
            # Linux sizes the socket buffers.
            "socket.send.buffer.bytes": -1,
            "socket.receive.buffer.bytes": -1,
            # Each round deletes its topics, and their files must not fill the disk.
            "log.segment.delete.delay.ms": 0,
            # The broker is paused while hotfire runs.
            "broker.session.timeout.ms": 3_600_000,
            "log.initial.task.delay.ms": 0,
        }
        config = directory.with_suffix(".properties")
        config.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        jars = ["-cp", class_path()]
        formatting = ["kafka.tools.StorageTool", "format", "--standalone", "-t", CLUSTER_ID, "-c", str(config)]
        with self.log.open("ab") as log:
            subprocess.run(["java", *jars, *formatting], check=True, stdout=log, stderr=log)
            self.process = subprocess.Popen(["java", *JVM, *jars, "kafka.Kafka", config], stdout=log, stderr=log)
            self.pid = self.process.pid
            client = [
                "java",
                "-XX:+UseParallelGC",
                "-Xmx2g",
                *jars,
                str(SOURCE / "Load.java"),
                f"127.0.0.1:{self.port}",
            ]
            self.client = subprocess.Popen(client, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        self.wait_for(self.port)

    def run(self, *command: object) -> Figures:
        """Returns the results of a command, plus the broker's CPU time per message."""
        assert self.client.stdin and self.client.stdout
        before = self.cpu_seconds()
        print(*command, file=self.client.stdin, flush=True)
        has_ended = select.select([self.client.stdout], [], [], BENCH_SECONDS_MAX)[0]
        line = self.client.stdout.readline() if has_ended else ""
        if not line:
            raise Failed(f"failed to run {command}:\n{self.log.read_text()[-2000:]}")
        figures: Figures = json.loads(line)
        if "messages" in figures:
            figures["cpu"] = (self.cpu_seconds() - before) * 1e6 / figures["messages"]
        return figures

    def stop(self) -> None:
        for process in (self.client, self.process):
            process.kill()
            process.wait()
