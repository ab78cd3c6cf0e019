"""Clients that keep running during a measurement."""

import contextlib
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from interop.grpc.sdk import Client, Sdk

from .servers import ROOT, Failed, hotfire

DELIVERY_SECONDS_MAX = 120
BODY = "x" * 1024


def await_deliveries(received: Callable[[], int], count: int) -> None:
    deadline = time.monotonic() + DELIVERY_SECONDS_MAX
    while received() < count:
        if time.monotonic() > deadline:
            raise Failed(f"a consumer received only {received()} of {count} messages")
        time.sleep(0.01)


@contextlib.contextmanager
def background(*arguments: object) -> Iterator[Callable[[], int]]:
    """Runs a `hotfire` command, and yields a function that returns the number of lines that it has printed."""
    lines = 0
    with subprocess.Popen([hotfire(), *map(str, arguments)], bufsize=0, stdout=subprocess.PIPE) as process:

        def count_lines() -> None:
            nonlocal lines
            assert process.stdout
            while output := process.stdout.read(1 << 16):
                lines += output.count(b"\n")

        reader = threading.Thread(target=count_lines)
        reader.start()
        try:
            yield lambda: lines
            if process.poll() is not None:
                raise Failed(f"`hotfire {arguments[0]}` exited during the measurement")
        finally:
            process.kill()
            reader.join()


@contextlib.contextmanager
def java_sdk(scratch: Path) -> Iterator[Sdk]:
    """Runs RocketMQ's Java gRPC SDK. Its optimising compiler is off, because it would compete with the servers."""
    built = subprocess.check_output([ROOT / "ci/interop/build", "grpc-java"], text=True).strip()
    command = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Duser.home={scratch}"]
    command += ["-cp", f"{built}/target/interop-grpc-1.jar:{built}/target/lib/*", "Adapter"]
    sdk = Sdk("java", command, scratch / "java.log")
    try:
        yield sdk
    finally:
        sdk.kill()


def push_consumer(sdk: Sdk, endpoint: str, topic: str, group: str, **options: object) -> Callable[[], int]:
    """Starts a push consumer, and returns a function that returns the number of its deliveries."""
    client = Client(
        sdk, {"kind": "push", "endpoints": endpoint, "topic": topic, "group": group, "tags": "*", **options}
    )
    return lambda: len(client.callbacks)


def producer(sdk: Sdk, endpoint: str, topic: str, **options: object) -> Client:
    return Client(sdk, {"kind": "producer", "endpoints": endpoint, "topic": topic, **options})
