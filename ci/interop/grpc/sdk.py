"""Controls an SDK through its adapter process, so that one set of scenarios tests every SDK.

The driver writes one JSON request per line: `id`, `op`, the client in `target`, and the operation's arguments. The
adapter runs requests concurrently, and responds with the `id` and either `result` or `error`. Times are in seconds.

A push consumer's listener and a producer's transaction checker report each message in `callback`, with the `id` of the
request that started the client. The message's body determines their result:

- A listener always fails `poison`, and fails the first attempt of `flaky`.
- A checker commits `check-commit`, rolls back `check-rollback`, and leaves other transactions pending.
"""

import itertools
import json
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from pathlib import Path
from typing import Any

Json = dict[str, Any]
TIMEOUT = 120
HOUR = 3600


class SdkError(Exception):
    """An error that the SDK returned to the application."""


def wait_for[T](what: str, condition: Callable[[], T | None]) -> T:
    """Polls `condition` until its result is true, and returns that result."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)
    return result


class Sdk:
    """A running adapter."""

    def __init__(self, name: str, command: list[str], log: Path) -> None:
        self.name, self._command, self._log = name, command, log
        self.callbacks: dict[int, list[Json]] = defaultdict(list)
        self._ids = itertools.count(1)
        self._pending: dict[int, Future[Json]] = {}
        self._lock = threading.Lock()
        with log.open("w") as errors:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)
        threading.Thread(target=self._read, daemon=True).start()

    def kill(self) -> None:
        """Ends the adapter and all its clients."""
        self.process.kill()
        self.process.wait()

    @contextmanager
    def separate_process(self, purpose: str) -> Iterator[Sdk]:
        """Runs another adapter of this SDK until the block ends."""
        sdk = Sdk(self.name, self._command, self._log.with_name(f"{purpose}.log"))
        try:
            yield sdk
        finally:
            sdk.kill()

    def _read(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            if not line.startswith(b"{"):
                print(f"{self.name}: {line.decode().rstrip()}")
            elif "callback" in (response := json.loads(line)):
                self.callbacks[response["id"]].append(response["callback"])
            else:
                self._pending.pop(response["id"]).set_result(response)
        for future in list(self._pending.values()):
            future.set_exception(EOFError(f"the {self.name} adapter exited"))

    def call(self, op: str, target: int = 0, /, **arguments: object) -> Any:
        """Runs an operation and returns its result. Raises `SdkError` if the SDK reports an error."""
        assert self.process.stdin
        future: Future[Json] = Future()
        with self._lock:
            request = next(self._ids)
            self._pending[request] = future
            self.process.stdin.write(json.dumps({"id": request, "op": op, "target": target, **arguments}).encode())
            self.process.stdin.write(b"\n")
            self.process.stdin.flush()
        response = future.result(TIMEOUT)
        if "error" in response:
            raise SdkError(response["error"])
        return response.get("result")


class Client:
    """A producer, simple consumer or push consumer of one topic."""

    def __init__(self, sdk: Sdk, options: Json) -> None:
        self._sdk, self._topic = sdk, options["topic"]
        self._id: int = sdk.call("start", **options)
        self.callbacks = sdk.callbacks[self._id]

    def call(self, op: str, **arguments: object) -> Any:
        return self._sdk.call(op, self._id, topic=self._topic, **arguments)

    def send(self, body: str, **fields: object) -> Json:
        receipt: Json = self.call("send", body=body, **fields)
        return receipt

    def poll(self, count: int = 32, invisible: int = HOUR) -> list[Json]:
        """Makes one receive call."""
        messages: list[Json] = self.call("receive", count=count, seconds=invisible)
        return messages

    def receive(self, invisible: int = HOUR) -> Json:
        """Waits for one message, and does not acknowledge it."""
        [message] = wait_for("a message", lambda: self.poll(1, invisible))
        return message

    def ack(self, message: Json) -> None:
        self.call("ack", ref=message["ref"])

    def consume(self, count: int) -> list[Json]:
        """Receives and acknowledges messages until there are at least `count`."""
        messages: list[Json] = []
        while len(messages) < count:
            for message in wait_for(f"message {len(messages) + 1} of {count}", self.poll):
                self.ack(message)
                messages.append(message)
        return messages
