"""The scenarios that every SDK runs. Each scenario has its own topic and consumer group."""

import json
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from proxy import proxy
from sdk import HOUR, TIMEOUT, Client, Json, Sdk, SdkError, wait_for

TEXT = "größer 消息 🔥"
SOFTWARE = {"java": ("JAVA", "5.2.2"), "python": ("PYTHON", "5.1.2"), "node": ("NODE_JS", "1.0.8")}
# A command times out after 3 s, so the commands of concurrent scenarios must not starve the servers of CPU.
COMMAND_SLOTS = threading.Semaphore(2)


@dataclass(frozen=True)
class Context:
    """A scenario's SDK and cluster. `name` is the name of both its topic and its consumer group."""

    sdk: Sdk
    name: str
    namesrv: str
    endpoints: str
    topic_options: tuple[str, ...] = ()

    def cli(self, *arguments: str) -> list[Json]:
        """Runs a `hotfire` command, which uses the remoting protocol, and returns its output."""
        command = [os.environ["HOTFIRE"], "-n", self.namesrv, *arguments, "--json"]
        with COMMAND_SLOTS:
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == 0, f"hotfire {' '.join(arguments)} failed: {done.stderr}"
        return [json.loads(line) for line in done.stdout.splitlines()]

    def create(self, *group_options: str, queues: int = 1, message_type: str | None = None) -> None:
        """Creates the topic and the consumer group."""
        options = ["--message-type", message_type] if message_type else []
        self.cli("topic", "create", self.name, "--queues", str(queues), *options, *self.topic_options)
        self.cli("group", "create", self.name, *group_options)

    def start(self, kind: str, /, **options: object) -> Client:
        """Starts a `producer`, or a `simple` or `push` consumer. TLS has the SDK's default unless `tls` is given."""
        defaults = {"endpoints": self.endpoints, "topic": self.name, "group": self.name, "tags": "*", "seconds": 2}
        return Client(self.sdk, {"kind": kind, **defaults, **options})

    def await_acknowledgements(self, group: str | None = None) -> None:
        """Waits until the broker reports that the group has no lag."""

        def lags() -> list[int]:
            return [
                row["lag"] for row in self.cli("lag", "--all", "-g", group or self.name) if row["topic"] == self.name
            ]

        wait_for("a lag of zero", lambda: lags() == [0])

    def dead_letter(self) -> Json:
        """Waits for the group's only dead letter, and receives it through the SDK."""
        topic = f"%DLQ%{self.name}"
        wait_for("a dead letter", lambda: any(row["topic"] == topic for row in self.cli("topic", "list", "--all")))
        consumer = self.start("simple", topic=topic, group=f"{self.name}-reader")
        [message] = consumer.consume(1)
        expect(consumer.poll(), [])
        return message


def expect(actual: object, expected: object) -> None:
    assert actual == expected, f"expected {expected!r:.500}, got {actual!r:.500}"


@contextmanager
def rejected(reason: str) -> Iterator[None]:
    """Asserts that the SDK reports an error that contains `reason`."""
    try:
        yield
    except SdkError as error:
        assert reason in str(error), f"expected {reason!r}, got {error}"
    else:
        raise AssertionError(f"expected {reason!r}, but the call succeeded")


def bodies(messages: list[Json]) -> list[str]:
    return [message["body"] for message in messages]


def round_trip(c: Context, **options: object) -> None:
    sent = c.start("producer", **options).send("hello")
    expect([message["id"] for message in c.start("simple", **options).consume(1)], [sent["id"]])


def normal(c: Context) -> None:
    c.create(queues=4)
    fields = {"tag": "标签", "keys": ["key-1", "键"], "properties": {"region": "eu", "名称": TEXT}}
    producer, consumer = c.start("producer"), c.start("simple")
    sent = producer.send(TEXT, **fields)
    [message] = consumer.consume(1)
    message["keys"].sort()
    expected = {"id": sent["id"], "topic": c.name, "body": TEXT, "attempt": 1, **fields}
    expect({field: message.get(field) for field in expected}, expected)
    # This body exceeds the HTTP/2 flow-control windows, and is close to the limit of 4 MiB.
    large = "0123456789" * 400_000
    producer.send(large)
    expect(bodies(consumer.consume(1)), [large])
    c.await_acknowledgements()


def push(c: Context) -> None:
    c.create(queues=4)
    producer, consumer = c.start("producer"), c.start("push")
    sent = [producer.send(f"message {number}")["id"] for number in range(40)]
    c.await_acknowledgements()
    expect(sorted(message["id"] for message in consumer.callbacks), sorted(sent))


def backlog(c: Context) -> None:
    """A push consumer drops a message with a wrong digest. The CRCs of these bodies have 7 or 8 hex digits."""
    c.create()
    producer = c.start("producer")
    sent = [f"message {number}" for number in range(160)]
    for body in sent:
        producer.send(body)
    expect(bodies(c.start("simple", group=f"{c.name}-simple").poll(200)), sent[:128])
    consumer = c.start("push")
    wait_for("the backlog", lambda: len(consumer.callbacks) >= len(sent))
    c.await_acknowledgements()
    expect(sorted(bodies(consumer.callbacks)), sorted(sent))


def filters(c: Context) -> None:
    c.create()
    producer = c.start("producer")
    # "Aa" and "BB" have the same hash code, so the broker must compare the tags themselves.
    for amount, tag in enumerate(["Aa", "BB", "C", "D", "C"]):
        producer.send(str(amount), tag=tag, properties={"amount": str(amount)})
    for kind, expression, expected in ("tags", "Aa || C", ["0", "2", "4"]), ("sql", "amount > 2", ["3", "4"]):
        simple = c.start("simple", group=f"{c.name}-simple-{kind}", **{kind: expression})
        expect(bodies(simple.consume(len(expected))), expected)
        pushed = c.start("push", group=f"{c.name}-push-{kind}", **{kind: expression}).callbacks
        wait_for("the first delivery", pushed.copy)
        c.await_acknowledgements(f"{c.name}-push-{kind}")
        expect(sorted(bodies(pushed)), expected)


def fifo_push(c: Context) -> None:
    c.create("--ordered", queues=4)
    producer, consumer = c.start("producer"), c.start("push")
    numbers, groups = [str(number) for number in range(10)], ["a", "b", "订单"]
    for number in numbers:
        for group in groups:
            producer.send(number, messageGroup=group)
    c.await_acknowledgements()
    for group in groups:
        expect(bodies([message for message in consumer.callbacks if message["messageGroup"] == group]), numbers)


def fifo_simple(c: Context) -> None:
    c.create("--ordered", queues=4)
    producer, consumer = c.start("producer"), c.start("simple")
    for body in "123":
        producer.send(body, messageGroup="a")
    first = consumer.receive()
    expect(consumer.poll(), [])
    consumer.ack(first)
    expect(bodies([first, *consumer.consume(2)]), ["1", "2", "3"])


def delay(c: Context) -> None:
    c.create()
    producer, consumer = c.start("producer"), c.start("simple")
    now = int(time.time())
    late = producer.send("late", deliverAt=now + HOUR)
    soon = producer.send("soon", deliverAt=now + 5)
    expect([(message["id"], message["deliverAt"]) for message in consumer.consume(1)], [(soon["id"], now + 5)])

    def pending() -> list[tuple[str, int]]:
        return [(row["messageId"], row["dueMs"]) for row in c.cli("delayed", "list", "-t", c.name)]

    wait_for("one pending message", lambda: pending() == [(late["id"], (now + HOUR) * 1000)])
    expect(producer.call("recall", handle=late["handle"]), late["id"])
    wait_for("the recall to take effect", lambda: not pending())
    expect(consumer.poll(), [])


def transactions(c: Context) -> None:
    c.create()
    producer, consumer = c.start("producer"), c.start("simple")
    sent = {body: producer.send(body, transaction=True) for body in ("rollback", "commit")}
    expect(consumer.poll(), [])
    for resolution, receipt in sent.items():
        producer.call(resolution, ref=receipt["ref"])
    expect(bodies(consumer.consume(1)), ["commit"])
    unresolved = {producer.send(body, transaction=True)["id"] for body in ("check-rollback", "check-commit")}
    wait_for("both checks", lambda: unresolved <= {message["id"] for message in producer.callbacks})
    expect(bodies(consumer.consume(1)), ["check-commit"])
    wait_for("all resolutions", lambda: all(row["topic"] != c.name for row in c.cli("tx", "list", "--max", "1000")))
    expect(consumer.poll(), [])


def invisible_time(c: Context) -> None:
    # The retry policy does not apply to a simple consumer.
    c.create("--retry-policy", "1h")
    c.start("producer").send("hello")
    consumer = c.start("simple")
    consumer.receive(invisible=1)
    first = consumer.receive(invisible=HOUR)
    consumer.call("change", ref=first["ref"], seconds=1)
    second = consumer.receive(invisible=1)
    expect((second["id"], second["attempt"]), (first["id"], 3))
    consumer.call("change", ref=second["ref"], seconds=HOUR)
    # The poll lasts longer than the original invisible time.
    expect(consumer.poll(), [])
    with rejected("40013"):
        consumer.ack(first)
    consumer.ack(second)
    c.await_acknowledgements()


def retries(c: Context) -> None:
    c.create("--max-retries", "2", "--retry-policy", "1s")
    producer, consumer = c.start("producer"), c.start("push")
    producer.send("flaky")
    poison = producer.send("poison", properties={"region": "eu"})
    dead = c.dead_letter()
    expect((dead["id"], dead["body"], dead["properties"].get("region")), (poison["id"], "poison", "eu"))
    c.await_acknowledgements()
    attempts = sorted((message["body"], message["attempt"]) for message in consumer.callbacks)
    expect(attempts, [("flaky", 1), ("flaky", 2), ("poison", 1), ("poison", 2), ("poison", 3)])


def fifo_retries(c: Context, policy: str = "1s") -> None:
    """The SDK retries in its own process, and then calls ForwardMessageToDeadLetterQueue."""
    c.create("--ordered", "--max-retries", "2", "--retry-policy", policy)
    producer, consumer = c.start("producer"), c.start("push")
    for body in "first", "poison", "last":
        producer.send(body, messageGroup="a")
    expect(c.dead_letter()["body"], "poison")
    c.await_acknowledgements()
    expect(bodies(consumer.callbacks), ["first", "poison", "poison", "poison", "last"])


def exponential_retries(c: Context) -> None:
    """Each SDK reads only some kinds of retry policy, but must apply the group's limit with every kind."""
    fifo_retries(c, "exponential:1s,2s")


def automatic_topic(c: Context) -> None:
    """Clients start before their topic exists, and only the first send creates the topic."""
    producer, consumer, pushed = c.start("producer"), c.start("simple"), c.start("push", group=f"{c.name}-push")
    expect(consumer.poll(), [])
    expect([row for row in c.cli("topic", "list") if row["topic"] == c.name], [])
    producer.send("hello")
    expect(bodies(consumer.consume(1)), ["hello"])
    expect(bodies(wait_for("the push consumer's message", pushed.callbacks.copy)), ["hello"])


def connection_per_call(c: Context) -> None:
    """Renewals, retries and transaction checks work although consecutive calls reach different nodes."""
    # A FIFO consumer keeps a failed message until its retry, which here is later than the end of an unrenewed lease.
    c.create("--ordered", "--max-retries", "1", "--retry-policy", "40s")
    # The other group's retries are due after the first renewal.
    c.cli("group", "create", f"{c.name}-unordered", "--retry-policy", "17s")
    # The adapter ends before the proxy. The Node.js SDK crashes if a closed client's Telemetry stream fails.
    with proxy(c.endpoints.split(";")) as endpoint, c.sdk.separate_process(c.name) as sdk:
        c = replace(c, sdk=sdk)
        options = {"endpoints": endpoint, "tls": False}
        older, producer, newer = (c.start("producer", **options) for _ in range(3))
        fifo = c.start("push", tags="kept", **options)
        unordered = c.start("push", group=f"{c.name}-unordered", tags="retried", **options)
        producer.send("poison", tag="kept", messageGroup="a")
        for _ in range(4):
            producer.send("flaky", tag="retried")
        producer.send("check-rollback", transaction=True)
        wait_for("the transaction check", producer.callbacks.copy)
        expect(older.callbacks + newer.callbacks, [])
        wait_for("the retries", lambda: len(unordered.callbacks) >= 8 and len(fifo.callbacks) >= 2)
        c.await_acknowledgements()
        expect(sorted(message["attempt"] for message in unordered.callbacks), [1] * 4 + [2] * 4)
        expect(bodies(fifo.callbacks), ["poison"] * 2)
        for client in older, producer, newer:
            client.call("close")


def message_type(c: Context) -> None:
    c.create(message_type="fifo")
    producer = c.start("producer")
    with rejected("not match"):
        producer.send("normal")
    producer.send("fifo", messageGroup="a")
    expect(bodies(c.cli("consume", "-t", c.name, "--until-end")), ["fifo"])


def priority(c: Context) -> None:
    c.create("--priority-factor", "100", queues=4, message_type="priority")
    producer = c.start("producer")
    with rejected("not match"):
        producer.send("normal")
    for number in 1, 0, 9:
        producer.send(f"p{number}", priority=number)
    c.cli("produce", "-t", c.name, "--priority", "2", "p2")
    wait_for("four visible messages", lambda: len(c.cli("consume", "-t", c.name, "--until-end")) == 4)
    received = c.start("simple").consume(4)
    expect([(it["body"], it["priority"]) for it in received], [(f"p{number}", number) for number in (9, 2, 1, 0)])


def plaintext(c: Context) -> None:
    c.create()
    round_trip(c, tls=False)


def client_list(c: Context) -> None:
    c.create()

    def listed() -> list[str]:
        return sorted(row["role"] for row in c.cli("clients", "-g", c.name))

    # The group of a gRPC producer is its topic.
    clients = [c.start("producer"), c.start("simple")]
    wait_for("both clients to be listed", lambda: listed() == ["consumer", "producer"])
    expect({(row["language"], row["release"]) for row in c.cli("clients", "-g", c.name)}, {SOFTWARE[c.sdk.name]})
    for client in clients:
        client.call("close")
    wait_for("both clients to be removed", lambda: not listed())


def mixed_protocols(c: Context) -> None:
    """A gRPC consumer and a remoting consumer of one group alternate, and each continues at the other's offset."""
    c.create()
    producer, consumer = c.start("producer"), c.start("simple")
    [sent] = c.cli("produce", "-t", c.name, "--tag", "A", "--key", "k1", "--key", "k2", "-p", f"text={TEXT}", TEXT)
    [message] = consumer.consume(1)
    expect((message["id"], message["body"], message["tag"]), (sent["messageId"], TEXT, "A"))
    expect((sorted(message["keys"]), message["properties"]), (["k1", "k2"], {"text": TEXT}))

    sent = producer.send(TEXT, tag="B", keys=["k3"], properties={"text": TEXT})
    [message] = c.cli("consume", "-t", c.name, "-g", c.name, "--from", "first", "--max", "1")
    expect((message["messageId"], message["body"], message["tag"]), (sent["id"], TEXT, "B"))
    expect((message["keys"], message["properties"]["text"]), ("k3", TEXT))

    producer.send("last")
    expect(bodies(consumer.consume(1)), ["last"])


def compressed_bodies(c: Context) -> None:
    """Receives the messages that the remoting client's Compressed.java has sent."""
    received = {message["tag"]: message["body"] for message in c.start("simple", topic="Compressed").consume(3)}
    expect(received, {algorithm: algorithm * 100_000 for algorithm in ("ZLIB", "LZ4", "ZSTD")})


def two_brokers(c: Context) -> None:
    c.create(queues=2)
    producer, consumer = c.start("producer"), c.start("push")
    sent = [producer.send(f"message {number}")["id"] for number in range(40)]
    [topic] = c.cli("topic", "show", c.name)
    expect({queue["broker"] for queue in topic["queues"] if queue["end"] > 0}, {"broker-a", "broker-b"})
    c.await_acknowledgements()
    expect(sorted(message["id"] for message in consumer.callbacks), sorted(sent))


def configured_certificate(c: Context) -> None:
    c.create()
    if c.sdk.name == "node":
        # The SDK sends the endpoint's host as the TLS server name, and Node.js refuses an IP address there.
        c = replace(c, endpoints=c.endpoints.replace("127.0.0.1", "localhost"))
    round_trip(c, tls=True, key="the-owner", secret="owner-secret")


def accounts(c: Context) -> None:
    c.create()
    writer, reader = {"key": "the-writer", "secret": "writer-secret"}, {"key": "the-reader", "secret": "reader-secret"}
    for credentials in {}, writer | {"secret": "wrong-secret"}:
        # The Python SDK only logs the status of a failed route query.
        with rejected("failed to fetch topic" if c.sdk.name == "python" else "40100"):
            c.start("producer", **credentials).send("unauthenticated")
    with rejected("40300"):
        c.start("producer", **reader).send("forbidden")
    c.start("producer", **writer).send("allowed")
    with rejected("40300"):
        c.start("simple", **writer).poll()
    expect(bodies(c.start("simple", **reader).consume(1)), ["allowed"])
    expect(bodies(c.cli("consume", "-t", c.name, "--until-end")), ["allowed"])


Scenario = Callable[[Context], None]
SINGLE_BROKER: list[Scenario] = [
    *(normal, push, filters, fifo_push, fifo_simple, delay, transactions, invisible_time, retries, fifo_retries),
    *(exponential_retries, automatic_topic, message_type, plaintext, client_list, mixed_protocols, compressed_bodies),
    backlog,
]
SECURED: list[Scenario] = [configured_certificate, accounts]
# These scenarios also run with a topic that exists only on a broker other than the endpoint's.
FORWARDED: list[Scenario] = [normal, backlog, delay, transactions, invisible_time, retries, fifo_retries]
