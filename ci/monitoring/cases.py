"""The failures that must raise each alert.

A case yields twice: when its cluster is healthy, and when it has staged the failure. It can yield a
function, which then generates traffic between the scrapes of that phase.
"""

import shutil
import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import NamedTuple

from benchmarks.servers import Failed

from .client import GROUP, TOPIC, Client
from .cluster import Cluster, Server, wait_until
from .replay import Phase, fired_alerts

Traffic = Callable[[], None] | None
Steps = Iterator[Traffic]
Stage = Callable[[Cluster], Steps]


class Case(NamedTuple):
    name: str
    alert: str
    stage: Stage


CASES: list[Case] = []


def raises(alert: str) -> Callable[[Stage], None]:
    return lambda stage: CASES.append(Case(stage.__name__, alert, stage))


def start_consumer(cluster: Cluster, broker: Server, tag: str = "*") -> Client:
    """Returns a push consumer that has consumed the topic's only message."""
    client = cluster.connect(broker, tag)
    client.subscribe()
    client.send(TAGS="A")
    client.pull(0)
    client.commit(1)
    return client


def fill_log(client: Client, mebibytes: int) -> None:
    for _ in range(mebibytes):
        client.send(bytes(1 << 20), "Filler")


def overwrite_log(broker: Server, old: bytes, new: bytes) -> None:
    with broker.first_segment.open("r+b") as segment:
        segment.seek(segment.read().index(old))
        segment.write(new)


def corrupt_message(cluster: Cluster, broker: Server) -> None:
    client = cluster.connect(broker)
    client.send(b"original body")
    client.send()
    overwrite_log(broker, b"original body", b"modified body")


def create_dead_letter(cluster: Cluster, leader: Server, group: str = GROUP) -> None:
    cluster.connect(leader).send()
    cluster.run("consume", "-t", TOPIC, "-g", group, "--from", "first", "--max", 1, "--reject")
    wait_until("the dead letter is stored", lambda: bool(leader.total("rocketmq_send_to_dlq_messages_total")))


def await_backup(broker: Server) -> None:
    wait_until("the backup is complete", lambda: broker.total("hotfire_tier_backup_lag_bytes") == 0)


def expiring_certificate(cluster: Cluster) -> dict[str, object]:
    """Returns the settings of a certificate that is valid for ten days."""
    directory = cluster.directory / "setup"
    cluster.run("cluster", "init", "127.0.0.1", "127.0.0.2", "127.0.0.3", "--out", directory, "--days", 10)
    return dict.fromkeys(["tls.server.certPath", "tls.server.keyPath"], directory / "127.0.0.1/node.pem")


def require_alert_for_every_kind(console: Server) -> None:
    """Raises each kind of finding in a healthy console's scrape, which has a zero for all kinds."""
    kinds = [series for series in console.scrape() if series.startswith("hotfire_cluster_findings{")]
    if not kinds:
        raise Failed("the console exports no findings")
    for series in kinds:
        scrape = {"hotfire_namesrv_topics": 1.0, series: 1.0}
        if not fired_alerts(console.directory / "test.json", [Phase(scrape, scrape)]):
            raise Failed(f"no rule raises an alert for {series}")


@raises("HotfireServerDown")
def broker_killed(cluster: Cluster) -> Steps:
    broker = cluster.start_single()
    yield None
    broker.kill()
    yield None


@raises("HotfireNoNameServer")
def namesrv_killed(cluster: Cluster) -> Steps:
    cluster.start_single()
    yield None
    cluster.namesrv.kill()
    yield None


@raises("HotfireNoLeader")
def master_killed(cluster: Cluster) -> Steps:
    master, _ = cluster.start_pair()
    yield None
    master.kill()
    yield None


@raises("HotfireNoLeader")
def quorum_lost(cluster: Cluster) -> Steps:
    _, *followers = cluster.start_replica_group()
    yield None
    for follower in followers:
        follower.kill()
    yield None


@raises("HotfireReplicaOutOfSync")
def follower_killed(cluster: Cluster) -> Steps:
    _, follower, _ = cluster.start_replica_group()
    yield None
    follower.kill()
    yield None


@raises("HotfireReplicaOutOfSync")
def slave_killed(cluster: Cluster) -> Steps:
    _, slave = cluster.start_pair()
    yield None
    slave.kill()
    yield None


@raises("HotfireStandbyLagging")
def standby_killed(cluster: Cluster) -> Steps:
    cluster.settings.update(siteName="main")
    leader, *_ = cluster.start_replica_group(zones=3)
    standby = cluster.start_standby(leader)
    cluster.start_console()
    yield None
    standby.kill()
    yield None


@raises("HotfireReplicaNotWhole")
def disk_replaced_without_leader(cluster: Cluster) -> Steps:
    leader, follower, _ = cluster.start_replica_group()
    yield None
    follower.kill()
    leader.kill()
    shutil.rmtree(follower.store)
    follower.start()
    yield None


@raises("HotfireStoreFailed")
def fsync_fails_repeatedly(cluster: Cluster) -> Steps:
    broker = cluster.start_single(flushDiskType="SYNC_FLUSH")
    yield None
    for _ in range(3):
        fault = broker.inject("fsync-fails")
        with suppress(Failed, ConnectionError):
            cluster.connect(broker).send()
        wait_until("the broker exits", lambda: broker.process.poll() is not None)
        fault.unlink()
        broker.start()
        broker.wait_for("/readyz")
        cluster.interim_scrapes.append(cluster.scrape())
    yield None


@raises("HotfireDiskStalled")
def fsync_hangs(cluster: Cluster) -> Steps:
    broker = cluster.start_single()
    client = cluster.connect(broker)
    yield client.send
    broker.inject("fsync-hangs")
    client.send(bytes(1 << 16))
    yield None


@raises("HotfireDiskFilling")
def disk_filling(cluster: Cluster) -> Steps:
    broker = cluster.start_single()
    yield None
    broker.inject("disk-filling")
    yield None


@raises("HotfireDiskFilling")
def slave_disk_filling(cluster: Cluster) -> Steps:
    _, slave = cluster.start_pair()
    yield None
    slave.inject("disk-filling")
    yield None


@raises("HotfireDiskFull")
def disk_full(cluster: Cluster) -> Steps:
    broker = cluster.start_single()
    yield None
    broker.inject("disk-full")
    yield None


@raises("HotfireCorruption")
def corruption_quarantined(cluster: Cluster) -> Steps:
    broker = cluster.start_single(scrubInterval=1000)
    yield None
    corrupt_message(cluster, broker)
    yield None


@raises("HotfireCorruption")
def corruption_repaired(cluster: Cluster) -> Steps:
    cluster.settings.update(scrubInterval=1000)
    master, _ = cluster.start_pair()
    yield None
    corrupt_message(cluster, master)
    wait_until("the record is repaired", lambda: bool(master.total("hotfire_store_repairs_total")))
    yield None


@raises("HotfireReplicasDiffer")
def digest_differs(cluster: Cluster) -> Steps:
    # Without a recent snapshot, the restarted slave applies the modified record.
    master, slave = cluster.start_pair(flushConsumerOffsetInterval=3_600_000)
    yield None
    cluster.run("group", "create", "plumless")
    fill_log(cluster.connect(master), 1)
    slave.kill()
    # Both names have the same CRC-32, so only the digest detects the change.
    overwrite_log(slave, b"plumless", b"buckeroo")
    slave.start()
    yield None


@raises("HotfireSlowSends")
def fsync_slow(cluster: Cluster) -> Steps:
    broker = cluster.start_single(flushDiskType="SYNC_FLUSH", syncFlushTimeout=20_000)
    client = cluster.connect(broker)
    yield client.send
    broker.inject("fsync-slow")
    yield client.send


@raises("HotfireConsumerLag")
def consumer_stopped(cluster: Cluster) -> Steps:
    client = start_consumer(cluster, cluster.start_single())
    yield None
    client.send()
    client.stream.close()
    yield None


@raises("HotfireConsumerLag")
def backlog_tiered(cluster: Cluster) -> Steps:
    cluster.start_bucket()
    broker = cluster.start_single(tierLocalTime=1000)
    client = start_consumer(cluster, broker)
    yield None
    client.send()
    fill_log(client, 18)
    wait_until("the backlog is only in the bucket", lambda: not broker.first_segment.exists())
    yield None


@raises("HotfireGroupStuck")
def listener_hung(cluster: Cluster) -> Steps:
    client = start_consumer(cluster, cluster.start_single(consumerStallTime=2000))
    yield None
    client.send()
    yield lambda: client.pull(1)


@raises("HotfireGroupStuck")
def queue_blocked_by_message(cluster: Cluster) -> Steps:
    client = start_consumer(cluster, cluster.start_single(consumerStallTime=2000))
    yield client.lock
    client.send()
    yield lambda: client.pull(1)


@raises("HotfireGroupStuck")
def queue_without_owner(cluster: Cluster) -> Steps:
    client = cluster.connect(cluster.start_single(consumerStallTime=2000))
    client.commit(0)
    yield client.subscribe
    client.send()
    yield client.subscribe


@raises("HotfireGroupStuck")
def queue_blocked_by_filter(cluster: Cluster) -> Steps:
    broker = cluster.start_single(consumerStallTime=2000)
    cluster.run("group", "update", GROUP, "--on-mismatch", "wait")
    client = start_consumer(cluster, broker, "A")
    yield client.lock
    cluster.connect(broker, "B").subscribe()
    client.send(TAGS="B")
    yield lambda: client.pull(1)


@raises("HotfireGroupFailing")
def every_message_fails(cluster: Cluster) -> Steps:
    client = cluster.connect(cluster.start_single(consumerStallTime=2000))
    cluster.run("group", "update", GROUP, "--max-retries", 16, "--retry-policy", "2h")

    def fail(count: int) -> None:
        for _ in range(count):
            client.send()
        cluster.run("consume", "-t", TOPIC, "-g", GROUP, "--from", "first", "--max", count, "--reject")

    fail(1)
    yield None
    fail(30)
    yield None


@raises("HotfireClientsFailing")
def oversized_messages(cluster: Cluster) -> Steps:
    client = cluster.connect(cluster.start_single(maxMessageSize=1024))

    def send(count: int) -> None:
        for _ in range(count):
            with suppress(Failed):
                client.send(bytes(2048))

    send(3)
    yield client.send
    yield lambda: send(5)


@raises("HotfireClientsFailing")
def client_distrusts_name_server(cluster: Cluster) -> Steps:
    cluster.start_single()
    cluster.start_console()

    def connect() -> None:
        for _ in range(5):
            with suppress(ssl.SSLError), socket.create_connection(("127.0.0.1", cluster.namesrv.port)) as stream:
                ssl.create_default_context().wrap_socket(stream, server_hostname="localhost")

    yield None
    yield connect


@raises("HotfireSubscriptionsDiffer")
def subscriptions_differ(cluster: Cluster) -> Steps:
    broker = cluster.start_single(consumerStallTime=2000)
    start_consumer(cluster, broker, "A")
    yield cluster.connect(broker, "A").subscribe
    yield cluster.connect(broker, "B").subscribe


@raises("HotfireMessagesSkipped")
def messages_skipped(cluster: Cluster) -> Steps:
    broker = cluster.start_single(consumerStallTime=2000)
    client = start_consumer(cluster, broker, "A")
    yield client.lock
    cluster.connect(broker, "B").subscribe()
    client.send(TAGS="B")
    yield lambda: client.pull(1)


@raises("HotfireDeadLetters")
def dead_letter(cluster: Cluster) -> Steps:
    broker = cluster.start_single()
    yield None
    create_dead_letter(cluster, broker)
    yield None


@raises("HotfireDeadLetters")
def dead_letter_of_new_group(cluster: Cluster) -> Steps:
    broker = cluster.start_single()
    yield None
    cluster.run("group", "create", "shipping", "--max-retries", 0)
    create_dead_letter(cluster, broker, "shipping")
    yield None


@raises("HotfireDeadLetters")
def dead_letter_after_failover(cluster: Cluster) -> Steps:
    _, successor, _ = cluster.start_replica_group()
    yield None
    cluster.run("replica", "transfer", "broker-a", successor.name)
    wait_until("the successor leads", lambda: successor.total("hotfire_leader") == 1)
    create_dead_letter(cluster, successor)
    yield None


@raises("HotfireUnconsumedDeleted")
def backlog_expired(cluster: Cluster) -> Steps:
    client = start_consumer(cluster, cluster.start_single())
    yield None
    client.send()
    cluster.run("topic", "update", TOPIC, "--retention", "1s", "--yes")
    yield None


@raises("HotfireDelayedStuck")
def delayed_message_overdue(cluster: Cluster) -> Steps:
    broker = cluster.start_single()
    client = cluster.connect(broker)
    client.send(TIMER_DELAY_SEC=3600)
    yield None
    client.send(TIMER_DELAY_SEC=5)
    broker.inject("disk-full")
    yield None


@raises("HotfireBackupBehind")
def uploads_too_slow(cluster: Cluster) -> Steps:
    cluster.start_bucket()
    client = cluster.connect(cluster.start_single(tierUploadBytesPerSecondMax=100_000))
    yield client.send
    yield lambda: fill_log(client, 24)


@raises("HotfireBucketErrors")
def bucket_down(cluster: Cluster) -> Steps:
    bucket = cluster.start_bucket()
    client = cluster.connect(cluster.start_single())
    yield client.send
    bucket.is_down = True
    yield client.send


@raises("HotfireTierFenced")
def store_taken_over(cluster: Cluster) -> Steps:
    cluster.start_bucket()
    # The delay also sets how often the broker lists the bucket, which reveals the takeover.
    broker = cluster.start_single(tierDeleteDelay=8000)
    client = cluster.connect(broker)
    yield client.send
    await_backup(broker)
    cluster.run("store", "restore", "-c", broker.config, "--data", cluster.directory / "restored", "--take-over")
    yield client.send


@raises("HotfireCertificateExpiring")
def broker_certificate_expiring(cluster: Cluster) -> Steps:
    yield None
    cluster.start_single(**expiring_certificate(cluster))
    yield None


@raises("HotfireCertificateExpiring")
def gateway_certificate_expiring(cluster: Cluster) -> Steps:
    cluster.start_single(proxyProtocolTrustedAddresses="127.0.0.1")
    cluster.start_console()
    yield None
    cluster.start_gateway(**expiring_certificate(cluster))
    yield None


@raises("HotfireGatewayFailing")
def gateway_rejected(cluster: Cluster) -> Steps:
    cluster.start_single()
    cluster.start_console()
    yield None
    cluster.start_gateway()
    yield None


@raises("HotfireGatewayFailing")
def gateway_without_namesrv(cluster: Cluster) -> Steps:
    cluster.start_gateway()
    yield None
    cluster.namesrv.kill()
    yield None


@raises("HotfireCheckError")
def broker_not_joined(cluster: Cluster) -> Steps:
    cluster.start_single()
    require_alert_for_every_kind(cluster.start_console())
    yield None
    cluster.start_server("broker", "added", cluster.settings | {"brokerName": "broker-b"})
    yield None


@raises("HotfireCheckWarning")
def group_paused(cluster: Cluster) -> Steps:
    client = start_consumer(cluster, cluster.start_single(consumerStallTime=2000))
    cluster.start_console()
    yield client.subscribe
    cluster.run("group", "update", GROUP, "--enabled=false")
    yield client.subscribe


@raises("HotfireCheckIncomplete")
def console_without_namesrv(cluster: Cluster) -> Steps:
    cluster.start_single()
    cluster.start_console()
    yield None
    cluster.namesrv.kill()
    yield None
