"""Kills the leader of a replica group while every SDK sends and receives, and checks that no message is lost."""

import itertools
import os
import signal
import threading
from collections.abc import Callable
from contextlib import suppress

from scenarios import Context, expect
from sdk import SdkError, wait_for

# The number of messages that each producer must send, and each consumer must receive, before and after the kill.
MESSAGES = 30


class Failover:
    """One kill, which waits until all `participants` scenarios have traffic."""

    def __init__(self, participants: int, leader_pid: Callable[[], int]) -> None:
        self._kill = threading.Barrier(participants, lambda: os.kill(leader_pid(), signal.SIGKILL))

    def run(self, c: Context) -> None:
        sent: set[str] = set()
        received: set[str] = set()
        stop_sending, stop_receiving = threading.Event(), threading.Event()

        def send() -> None:
            for number in itertools.count():
                # A failed send has an unknown outcome, so its message may or may not arrive.
                with suppress(SdkError):
                    sent.add(producer.send(str(number))["id"])
                if stop_sending.wait(0.05):
                    return

        def receive() -> None:
            while not stop_receiving.wait(0.05):
                with suppress(SdkError):
                    # If the kill loses a response, its messages are redelivered after the invisible time.
                    for message in consumer.poll(invisible=10):
                        received.add(message["id"])
                        consumer.ack(message)

        try:
            c.create(queues=4)
            producer, consumer = c.start("producer"), c.start("simple")
            sender, receiver = (threading.Thread(target=loop, daemon=True) for loop in (send, receive))
            sender.start()
            receiver.start()
            wait_for("traffic before the kill", lambda: len(received) >= MESSAGES)
            self._kill.wait()
            before = len(sent)
            wait_for("sends after the kill", lambda: len(sent) >= before + MESSAGES)
            stop_sending.set()
            sender.join()
            wait_for("every acknowledged message", lambda: sent <= received)
            c.await_acknowledgements()
            stop_receiving.set()
            receiver.join()
            # A message that was consumed before the kill must also be in the new leader's log.
            missing = sent - {row["messageId"] for row in c.cli("consume", "-t", c.name, "--until-end")}
            assert not missing, f"the new leader lacks {missing}"
        except BaseException:
            self._kill.abort()
            raise
        finally:
            stop_sending.set()
            stop_receiving.set()

    def run_ordered(self, c: Context) -> None:
        """Checks the order of each key for a consumer that processes the keys of a queue in parallel."""
        keys = [f"key-{number}" for number in range(8)]
        sent: list[tuple[str, int]] = []
        stop_sending = threading.Event()

        def send() -> None:
            while not stop_sending.wait(0.01):
                number, position = divmod(len(sent), len(keys))
                # A failed send is repeated, so that no number is missing.
                with suppress(SdkError):
                    producer.send(str(number), messageGroup=keys[position])
                    sent.append((keys[position], number))

        def deliveries() -> list[tuple[str, int]]:
            return [(message["messageGroup"], int(message["body"])) for message in list(consumer.callbacks)]

        try:
            c.create("--ordered", message_type="fifo")
            producer = c.start("producer")
            sender = threading.Thread(target=send, daemon=True)
            sender.start()
            # The first batches contain several messages of each key.
            wait_for("a backlog", lambda: len(sent) >= 4 * MESSAGES)
            consumer = c.start("push", accelerated=True)
            wait_for("traffic before the kill", lambda: len(deliveries()) >= MESSAGES)
            self._kill.wait()
            before = len(sent)
            wait_for("sends after the kill", lambda: len(sent) >= before + 4 * MESSAGES)
            stop_sending.set()
            sender.join()
            wait_for("every acknowledged message", lambda: set(sent) <= set(deliveries()))
            for key in keys:
                # A redelivery repeats numbers, but never precedes the first delivery of a lower number.
                firsts = list(dict.fromkeys(number for own, number in deliveries() if own == key))
                expect(firsts, list(range(len(firsts))))
        except BaseException:
            self._kill.abort()
            raise
        finally:
            stop_sending.set()
