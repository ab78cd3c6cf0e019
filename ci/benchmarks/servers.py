"""Starts the servers of a benchmark, and runs `hotfire bench` against them."""

import ctypes
import json
import os
import re
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent.parent
BASELINE = "baseline"
DIRECT = "directIo"
FLOOR = "floor"
PROXY_VERSION = "5.3.3"
PROXY = f"RocketMQ {PROXY_VERSION} with proxy"
START_SECONDS_MAX = 120
STOP_SECONDS_MAX = 120
BENCH_SECONDS_MAX = 900
# The flags of RocketMQ's own runbroker.sh, with half its heap.
JVM = (
    "-server -XX:+UseG1GC -XX:G1HeapRegionSize=16m -XX:G1ReservePercent=25 -XX:+AlwaysPreTouch"
    " -XX:InitiatingHeapOccupancyPercent=30 -XX:SoftRefLRUPolicyMSPerMB=0 -XX:MaxDirectMemorySize=4g"
)

# The JSON output of `hotfire bench`.
Figures = dict[str, Any]
# The durations and counts of a run, by name.
Size = dict[str, int]


class Failed(Exception):
    """A benchmark failed. The remaining benchmarks still run."""


def hotfire() -> str:
    """Returns the path of the binary."""
    return os.environ["HOTFIRE"]


def binary(kind: str) -> str:
    return os.environ["BASELINE"] if kind == BASELINE else hotfire()


def note(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def free_ports(count: int) -> list[int]:
    """Returns free ports whose neighbours are also free, because a broker uses the ports at -2 and +1."""
    output = subprocess.run([os.environ["XTASK"], "free-ports", str(count)], check=True, stdout=subprocess.PIPE)
    return [int(port) for port in output.stdout.split()]


def cpu_seconds(pid: int) -> float:
    """Returns the user and system time of all threads. /proc/PID/stat would round it to 10 ms."""
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise Failed(f"the server with process id {pid} has exited")
    return time.clock_gettime(clock.value)


def scrape(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as response:
        return str(response.read(), "utf-8")


def metric(page: str, name: str) -> float:
    """Returns the value of a metric that has one series."""
    (value,) = re.findall(rf"^{name}\{{.*\}} (\S+)$", page, re.MULTILINE)
    return float(value)


class Server:
    """A name server and a broker, on an empty store or on the store of a previous server."""

    def __init__(
        self,
        kind: str,
        directory: Path,
        flush: str,
        version: str,
        more: Sequence[str] = (),
        master: Server | None = None,
        flags: Sequence[str] = (),
        wrapper: Sequence[str] = (),
    ) -> None:
        self.directory = directory
        self.log = directory.with_suffix(".log")
        names, listen, self.grpc, self.metrics = free_ports(4)
        self.port = listen
        self.is_warm = False
        # Other processes whose CPU time counts as this server's.
        self.replicas: list[Server] = []
        self.namesrv = f"127.0.0.1:{names}"
        # Avoid fast-failure rejections, because 16×64 requests can queue for over 200 ms on a busy machine.
        settings = [f"flushDiskType={flush}_FLUSH", "waitTimeMillsInSendQueue=10000", *more]
        environment = dict(os.environ)
        self.is_ours = kind in ("hotfire", BASELINE, DIRECT, FLOOR)
        if kind == FLOOR:
            listen = names
            command = [hotfire(), "bench", "floor", "--listen", self.namesrv]
        elif self.is_ours:
            settings += ["diskSpaceWarningLevelRatio=0.99", f"grpcServerPort={self.grpc}"]
            settings += ["directIo=true"] * (kind == DIRECT)
            command = [*wrapper, binary(kind), "standalone", "--data", str(directory), "--namesrv", self.namesrv]
            if master:
                command = [hotfire(), "broker", "--data", str(directory), "--namesrv", master.namesrv]
            elif not flags:
                settings += [f"metricsPromExporterPort={self.metrics}"]
            command += ["--listen", f"127.0.0.1:{listen}", *flags]
            command += [part for setting in settings for part in ("--set", setting)]
        else:
            settings.append("brokerIP2=127.0.0.1")
            if master:
                settings.append(f"namesrvAddr={master.namesrv}")
            command = [str(ROOT / "ci/interop/rocketmq"), str(directory), str(names), str(listen), *settings]
            # The replication benchmarks run several brokers at once, so each gets a smaller heap.
            heap = "2g" if any(it.startswith("dLeger") for it in more) else "4g"
            environment.update(VERSION=version, HEAP=environment.get("HEAP", heap), JVM=JVM)
            if kind == PROXY:
                environment["PROXY_PORT"] = str(self.grpc)
        self.started_ms = time.time() * 1000
        self.pid = 0
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        for port in (listen,) if master else (names, listen):
            self.wait_for(port)
        pid_file = directory / "broker.pid"
        self.pid = self.process.pid if self.is_ours else int(pid_file.read_text())

    def wait_until_writable(self) -> None:
        """Waits until a send succeeds. A broker listens before it has registered with the name server."""
        command = [hotfire(), "produce", "-n", self.namesrv, "--topic", "ready"]
        for _ in range(START_SECONDS_MAX):
            done = subprocess.run(command, input="ready\n", capture_output=True, text=True, timeout=60, check=False)
            if done.returncode == 0:
                return
            time.sleep(0.5)
        raise Failed(f"failed to send to the server: {done.stderr}")

    def wait_for(self, port: int) -> None:
        command = [os.environ["XTASK"], "await-port", str(port), str(self.process.pid)]
        if subprocess.run(command, check=False).returncode == 0:
            return
        self.stop()
        raise Failed(f"the server did not start; see {self.log}:\n{self.log.read_text()[-2000:]}")

    def admin(self, *arguments: object) -> None:
        subprocess.check_output([hotfire(), *map(str, arguments), "-n", self.namesrv])

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(server.pid) for server in (self, *self.replicas))

    def memory_mb(self, kind: str = "RssAnon") -> float:
        lines = Path(f"/proc/{self.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(kind)) / 1024

    def stop(self) -> None:
        if self.process.poll() is None:
            # RocketMQ needs ten seconds to shut down, and its store is discarded anyway.
            if self.pid not in (0, self.process.pid):
                os.kill(self.pid, signal.SIGKILL)
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(STOP_SECONDS_MAX)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()


def bench(server: Server, *arguments: object) -> Figures:
    """Runs `hotfire bench` and returns its results, plus the server's CPU time per message."""
    address = ["--endpoint", f"127.0.0.1:{server.grpc}"] if arguments[0] == "grpc" else ["-n", server.namesrv]
    before = server.cpu_seconds()
    figures = run_bench(*arguments, *address)
    if figures["messages"]:
        figures["cpu"] = (server.cpu_seconds() - before) * 1e6 / figures["messages"]
    return figures


def run_bench(*arguments: object) -> Figures:
    command = [hotfire(), "bench", *map(str, arguments), "--json"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=BENCH_SECONDS_MAX, check=False)
    except subprocess.TimeoutExpired as error:
        raise Failed(f"{' '.join(command)} timed out") from error
    if not done.stdout:
        raise Failed(f"{' '.join(command)}: {done.stderr}")
    figures: Figures = json.loads(done.stdout)
    if done.returncode != 0:
        note(f"{' '.join(command)}: {done.stderr}")
    return figures


def failures(figures: Figures) -> dict[str, int]:
    """Returns the kinds of failure that occurred in a load, with their counts."""
    counts = {
        "rejected messages": sum(figures["refused"].values()),
        "failed connections": figures["brokenConnections"],
        "missing messages": figures.get("missing", 0),
    }
    return {name: count for name, count in counts.items() if count}


def require_success(figures: Figures, count: int = 1) -> Figures:
    """Returns the results of a load that completed at least `count` messages without a failure."""
    if failures(figures) or figures["messages"] < count:
        raise Failed(f"a load did not complete its messages: {figures}")
    return figures


def warm_up(server: Server, load: Sequence[object], size: Size) -> None:
    """Sends until the rate fails to improve twice in a row. A JVM needs about 40 s."""
    if server.is_ours or server.is_warm:
        bench(server, *load, "warm-up", "--duration", "1s")
        return
    best = still = 0
    for _ in range(size["warm-ups"]):
        rate = bench(server, *load, "warm-up", "--duration", f"{size['warm']}s")["messagesPerSecond"]
        still = 0 if rate > 1.03 * best else still + 1
        best = max(best, rate)
        if still == 2:
            return
