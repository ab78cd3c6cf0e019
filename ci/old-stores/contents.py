"""Fills a cluster with the data that README.md describes, and copies its files: contents.py TOPOLOGY OUTPUT"""

import json
import shutil
import sys
import time
import uuid
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from benchmarks.servers import Failed
from monitoring.client import SEND_MESSAGE, Client
from monitoring.cluster import SCRATCH, Cluster, Server, wait_until

CONSUMER_SEND_MSG_BACK = 36
POP_MESSAGE = 200_050
ACK_MESSAGE = 200_051
CHANGE_MESSAGE_INVISIBLETIME = 200_053
HALF_MESSAGE_FLAG = 4
LEASE_MS = 3_600 * 86_400_000

# The settings of `old_stores.rs`.
SETTINGS: dict[str, object] = {
    "flushDiskType": "SYNC_FLUSH",
    "mappedFileSizeCommitLog": 65_536,
    "mappedFileSizeConsumeQueue": 2_000,
    "maxHashSlotNum": 256,
    "maxIndexNum": 1_024,
    "fileReservedTime": 876_000,
    "diskSpaceWarningLevelRatio": 0.99,
    "cleanFileForciblyEnable": "false",
    "vipPortEnable": "false",
}
# These settings remove each complete segment from the disk.
FORCED_CLEANING: dict[str, object] = {"cleanFileForciblyEnable": "true", "diskSpaceCleanForciblyRatio": 0.1}
EARLY_RELEASE: dict[str, object] = {"tierLocalTime": 1_000}
COLUMNS = ["topic", "queue", "offset", "messageId", "offsetMessageId", "tag", "keys", "body"]


def query(cluster: Cluster, *arguments: object) -> list[Any]:
    done = cluster.try_run(*arguments, "--json")
    if done.returncode != 0:
        raise Failed(f"{' '.join(done.args)}: {done.stderr}")
    return [json.loads(line) for line in done.stdout.splitlines()]


def read_topic(cluster: Cluster, topic: str) -> list[Any]:
    return query(cluster, "consume", topic, "--from", "first", "--until-end")


def expire_first_segment(cluster: Cluster, brokers: list[Server], cleaning: dict[str, object]) -> Server:
    """Removes the segment with `Quiet`, restarts the brokers without `cleaning`, and returns the leader."""
    cluster.run("produce", "--topic", "Quiet", *(f"quiet {number}" for number in range(10)))
    cluster.run("produce", "--topic", "Padding", *["x" * 1_000] * 60)
    wait_until("the first segment is deleted", lambda: not any(broker.first_segment.exists() for broker in brokers))
    for broker in brokers:
        broker.stop()
    for broker in brokers:
        lines = [line for line in broker.config.read_text().splitlines() if line.split("=")[0] not in cleaning]
        broker.config.write_text("\n".join([*lines, "cleanFileForciblyEnable=false\n"]))
        broker.start()
    for broker in brokers:
        broker.wait_for("/readyz")
    wait_until("the leader has registered", lambda: cluster.namesrv.total("hotfire_namesrv_has_master") == 1)
    return max(brokers, key=lambda broker: broker.total("hotfire_leader") or 0)


def write_orders(cluster: Cluster) -> None:
    cluster.run("topic", "update", "Orders", "--queues", 4, "--retention", "3650d", "--yes")
    for order in range(12):
        options = ["--queue", order % 4, "--key", f"order-{order}", "--tag", "Paid" if order % 2 else "Open"]
        cluster.run("produce", "--topic", "Orders", *options, *(f"order {order} step {step}" for step in range(20)))
    cluster.run("consume", "Orders", "--group", "billing", "--from", "first", "--max", 90)


def write_reminders(cluster: Cluster) -> None:
    for number, days in enumerate([3_600, 3_620, 3_640]):
        options = ["--key", f"reminder-{number}", "--tag", "Due", "--delay", f"{days}d"]
        cluster.run("produce", "--topic", "Reminders", *options, f"reminder {number}")
    cluster.run("produce", "--topic", "Reminders", "--delay", "1s", "delivered")
    [recalled] = query(cluster, "produce", "--topic", "Reminders", "--delay", "1h", "recalled")
    cluster.run("delayed", "cancel", recalled["messageId"])
    wait_until("a reminder is delivered", lambda: len(read_topic(cluster, "Reminders")) == 1)


def write_payments(cluster: Cluster, client: Client) -> None:
    ids = [uuid.uuid4().hex.upper() for _ in range(5)]
    for number, message_id in enumerate(ids):
        client.call(
            SEND_MESSAGE,
            f"payment {number}".encode(),
            producerGroup="payments",
            topic="Payments",
            defaultTopic="TBW102",
            defaultTopicQueueNums=1,
            queueId=0,
            sysFlag=HALF_MESSAGE_FLAG,
            flag=0,
            bornTimestamp=int(time.time() * 1000),
            properties=f"TRAN_MSG\1true\2PGROUP\1payments\2UNIQ_KEY\1{message_id}\2",
        )
    wait_until("the transactions are pending", lambda: len(query(cluster, "tx", "list")) == len(ids))
    cluster.run("tx", "commit", ids[1])
    cluster.run("tx", "rollback", ids[3])


def write_jobs(cluster: Cluster, client: Client) -> None:
    cluster.run("produce", "--topic", "Jobs", "--queue", 0, *(f"job {number}" for number in range(6)))
    wait_until("the jobs are readable", lambda: len(read_topic(cluster, "Jobs")) == 6)
    jobs = read_topic(cluster, "Jobs")
    queue: dict[str, Any] = {"consumerGroup": "g", "topic": "Jobs", "queueId": 0}
    now_ms = int(time.time() * 1000)
    pop = client.call(
        POP_MESSAGE, **queue, maxMsgNums=4, invisibleTime=LEASE_MS, pollTime=0, bornTime=now_ms, initMode=0
    )
    handle = f"0 {pop['popTime']} {pop['invisibleTime']} {pop['reviveQid']} 0 broker-a 0"
    client.call(ACK_MESSAGE, **queue, offset=1, extraInfo=f"{handle} 1")
    client.call(CHANGE_MESSAGE_INVISIBLETIME, **queue, offset=2, extraInfo=f"{handle} 2", invisibleTime=1_000)

    for job in jobs[:3]:
        log_offset = int(job["offsetMessageId"][-16:], 16)
        client.call(CONSUMER_SEND_MSG_BACK, group="failing", offset=log_offset, delayLevel=-1, originTopic="Jobs")
    wait_until("the dead letters are readable", lambda: len(query(cluster, "dlq", "list", "failing")) == 3)
    cluster.run("dlq", "retry", "--group", "failing", jobs[0]["messageId"])
    cluster.run("dlq", "delete", "--group", "failing", jobs[1]["messageId"], "--yes")


def write_filters(cluster: Cluster, leader: Server) -> None:
    for topic, group, consume_type in [
        ("Mixed", "mixed", "CONSUME_ACTIVELY"),
        ("Deferred", "deferring", "CONSUME_PASSIVELY"),
    ]:
        reader, other = (Client(leader.port, tag, topic, group) for tag in "AB")
        with closing(reader.stream), closing(other.stream):
            reader.subscribe(consume_type)
            other.subscribe(consume_type)
            for tag in "ABA":
                cluster.run("produce", "--topic", topic, "--queue", 0, "--tag", tag, tag)
            if group == "deferring":
                other.unsubscribe()
            read_three_messages(reader)


def read_three_messages(reader: Client) -> None:
    wait_until("a pull has passed all messages", lambda: reader.fetch(0)["nextBeginOffset"] == "3")
    reader.commit(3)


def write_expectations(cluster: Cluster, topics: list[str], output: Path) -> None:
    rows = []
    for topic in topics:
        for message in read_topic(cluster, topic):
            message["queue"] = f"broker-a:{message['queue'].rsplit(':', 1)[1]}"
            rows.append("\t".join("-" if message[name] is None else str(message[name]) for name in COLUMNS) + "\n")
    (output / "messages.tsv").write_text("".join(sorted(rows)))
    [billing] = query(cluster, "group", "show", "billing")
    manifest = {
        "delayed": [message for message in query(cluster, "delayed", "list") if message["broker"] == "broker-a"],
        "transactions": query(cluster, "tx", "list"),
        "offsets": [queue for queue in billing["queues"] if queue["topic"] == "Orders"],
    }
    (output / "manifest.json").write_text(json.dumps(manifest, indent=2) + "\n")


def write(topology: str, output: Path, cluster: Cluster) -> None:
    bucket = cluster.start_bucket() if topology == "tiered" else None
    cleaning = EARLY_RELEASE if bucket else FORCED_CLEANING
    cluster.settings.update(SETTINGS | cleaning)
    brokers = cluster.start_replica_group() if topology == "group" else [cluster.start_single()]
    for topic in ["Quiet", "Padding", "Reminders", "Payments", "Jobs", "Mixed", "Deferred"]:
        cluster.run("topic", "create", topic, "--queues", 1)
    leader = expire_first_segment(cluster, brokers, cleaning)
    for group in ["g", "failing", "mixed", "deferring"]:
        cluster.run("group", "create", group)
    client = cluster.connect(leader)
    write_orders(cluster)
    write_reminders(cluster)
    write_payments(cluster, client)
    write_jobs(cluster, client)
    cluster.run("quota", "set", "--topic", "Padding", "--send-messages", 1_000)
    # A filter expires two minutes after its consumer has left, so the filters come last.
    write_filters(cluster, leader)

    output.mkdir()
    write_expectations(cluster, ["Orders", "Payments", "Reminders", *(["Quiet"] if bucket else [])], output)
    for broker in sorted(brokers, key=lambda broker: broker is leader):
        broker.stop()
        name = broker.name if topology == "group" else "store"
        shutil.copytree(broker.store, output / name, ignore=shutil.ignore_patterns("lock", "reserve-*"))
    for key, body in bucket.objects.items() if bucket else []:
        path = output / "bucket" / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(body)


if __name__ == "__main__":
    with ExitStack() as cleanup:
        write(sys.argv[1], Path(sys.argv[2]), Cluster(SCRATCH / f"{sys.argv[1]}-servers", cleanup))
