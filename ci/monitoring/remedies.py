"""The incidents whose findings print a command, which must end the finding.

A case stages an incident, and calls `follow`. That function runs the printed command, and replaces
only its placeholders, such as DIR.
"""

import json
import shlex
import shutil
import time
from collections.abc import Callable
from contextlib import suppress

from benchmarks.servers import Failed

from .cases import await_backup, expiring_certificate, fill_log, start_consumer
from .client import GROUP, TOPIC, Client
from .cluster import Cluster, Server, wait_until

Remedy = Callable[[Cluster], None]
REMEDIES: dict[str, Remedy] = {}

STALL_MS = 2000


def remedy(case: Remedy) -> None:
    REMEDIES[case.__name__] = case


def no_traffic() -> None:
    pass


def fixes(cluster: Cluster, kind: str) -> list[str]:
    """Returns the fix of each finding of this kind."""
    done = cluster.try_run("cluster", "check", "--json")
    if done.returncode != 0 and not done.stdout:
        raise Failed(f"the check has failed: {done.stderr}")
    return [finding["fix"] for finding in map(json.loads, done.stdout.splitlines()) if finding["kind"] == kind]


def printed(cluster: Cluster, kind: str, start: str, traffic: Callable[[], None] = no_traffic) -> list[str]:
    """Waits for a finding with a command that begins with `start`, and returns all of its commands."""
    commands: list[str] = []

    def is_printed() -> bool:
        traffic()
        for fix in fixes(cluster, kind):
            found = [code for code in fix.split("`")[1::2] if code.startswith("hotfire ")]
            if any(command.startswith(f"hotfire {start}") for command in found):
                commands.extend(found)
                return True
        return False

    wait_until(f"{kind} prints `hotfire {start}`", is_printed, seconds=200)
    return commands


def run_printed(cluster: Cluster, command: str, **placeholders: object) -> None:
    for name, value in placeholders.items():
        command = command.replace(name, str(value))
    arguments = shlex.split(command)[1:]
    done = cluster.try_run(*arguments)
    # On a terminal, the operator would confirm the command's prompt.
    if "a confirmation is required" in done.stderr:
        done = cluster.try_run(*arguments, "--yes")
    if done.returncode != 0:
        raise Failed(f"{command}: {done.stderr}")


def await_end(cluster: Cluster, kind: str, traffic: Callable[[], None] = no_traffic) -> None:
    def has_ended() -> bool:
        traffic()
        return not fixes(cluster, kind)

    wait_until(f"{kind} ends", has_ended, seconds=90)


def follow(
    cluster: Cluster, kind: str, start: str, traffic: Callable[[], None] = no_traffic, **placeholders: object
) -> None:
    commands = printed(cluster, kind, start, traffic)
    command = next(command for command in commands if command.startswith(f"hotfire {start}"))
    run_printed(cluster, command, **placeholders)
    await_end(cluster, kind, traffic)


def add_broker(cluster: Cluster, name: str) -> Server:
    broker = cluster.start_server("broker", name, cluster.settings | {"brokerName": name})
    broker.wait_for("/readyz")
    return broker


def start_two_brokers(cluster: Cluster) -> Server:
    cluster.start_single()
    second = add_broker(cluster, "broker-b")
    follow(cluster, "broker-not-joined", "broker join")
    return second


@remedy
def forget_retired_broker(cluster: Cluster) -> None:
    start_two_brokers(cluster).kill()
    follow(cluster, "broker-missing", "broker forget")


@remedy
def promote_slave(cluster: Cluster) -> None:
    master, _ = cluster.start_pair()
    cluster.connect(master).send()
    master.kill()
    follow(cluster, "broker-missing", "replica promote")
    await_end(cluster, "messages-withheld")


@remedy
def forget_retired_slave(cluster: Cluster) -> None:
    _, slave = cluster.start_brokers({"brokerRole": "ASYNC_MASTER"}, {"brokerRole": "SLAVE", "brokerId": 1})
    slave.kill()
    follow(cluster, "replica-out-of-sync", "broker forget")


@remedy
def remove_retired_member(cluster: Cluster) -> None:
    cluster.start_replica_group(4)[-1].kill()
    follow(cluster, "replica-out-of-sync", "replica remove")


@remedy
def replace_lost_member(cluster: Cluster) -> None:
    lost = cluster.start_replica_group()[-1]
    lost.kill()
    commands = printed(cluster, "replica-out-of-sync", "replica add")
    shutil.rmtree(lost.store)
    lost.start()
    run_printed(cluster, commands[-1], NEW_HOST="127.0.0.1")
    await_end(cluster, "replica-out-of-sync")


@remedy
def release_missing_segments(cluster: Cluster) -> None:
    broker, _ = cluster.start_pair()
    fill_log(cluster.connect(broker), 20)
    broker.stop()
    broker.first_segment.unlink()
    broker.start()
    broker.wait_for("/healthz")
    follow(cluster, "replica-out-of-sync", "replica release-missing")


@remedy
def give_up_backlog_of_full_disk(cluster: Cluster) -> None:
    broker = cluster.start_single(diskSpaceKeepUnconsumed="true")
    client = start_consumer(cluster, broker)
    broker.inject("disk-small")
    with suppress(Failed):
        for _ in range(100):
            client.send(bytes(1 << 20))
    follow(cluster, "disk-full", "group reset")
    client.send()


@remedy
def give_up_backlog_of_filling_disk(cluster: Cluster) -> None:
    broker = cluster.start_single(diskSpaceKeepUnconsumed="true")
    client = start_consumer(cluster, broker)
    client.send(bytes(1 << 20))
    fill_log(client, 20)
    fault = broker.inject("disk-filling")
    run_printed(cluster, printed(cluster, "disk-filling", "group reset")[0])
    # Consumed messages stay until they expire, or until the disk is fuller.
    wait_until("no group keeps a segment", lambda: not any("`" in fix for fix in fixes(cluster, "disk-filling")))
    fault.unlink()
    await_end(cluster, "disk-filling")


@remedy
def resume_decommission(cluster: Cluster) -> None:
    client = cluster.connect(start_two_brokers(cluster))
    client.commit(0)
    client.send()
    cluster.try_run("broker", "decommission", "broker-b", "--yes", "--timeout", "3s")
    commands = printed(cluster, "decommission-pending", "broker decommission")
    client.commit(1)
    run_printed(cluster, commands[0])
    await_end(cluster, "decommission-pending")


@remedy
def repeat_incomplete_changes(cluster: Cluster) -> None:
    second = start_two_brokers(cluster)
    changes = {
        "topic-differs": ["topic", "update", TOPIC, "--retention", "48h", "--yes"],
        "group-differs": ["group", "update", GROUP, "--max-retries", "5"],
        "quota-differs": ["quota", "set", "--topic", TOPIC, "--send-messages", "100"],
    }
    # An interrupted command reaches only one broker.
    cluster.run(*changes["topic-differs"], "--broker", "broker-b")
    cluster.run(*changes["group-differs"], "--broker", "broker-b")
    cluster.connect(second).set_quota(100)
    for kind, change in changes.items():
        printed(cluster, kind, change[0])
        cluster.run(*change)
        await_end(cluster, kind)


@remedy
def repeat_account_change(cluster: Cluster) -> None:
    root = "accounts:\n- {accessKey: the-root, secretKey: root-secret, admin: true}\n"
    files = [cluster.directory / name for name in ("a.yml", "b.yml")]
    for file in files:
        file.write_text(root)
    cluster.account = ("the-root", "root-secret")
    cluster.settings.update(aclEnable="true", aclFile=files[1])
    cluster.start_single(aclFile=files[0])
    add_broker(cluster, "broker-b")
    follow(cluster, "broker-not-joined", "broker join")
    # An interrupted deletion has left the account on one broker.
    files[0].write_text(root + "- {accessKey: the-shop, secretKey: shop-secret}\n")
    run_printed(cluster, f"{printed(cluster, 'account-differs', 'account')[0]} delete the-shop")
    await_end(cluster, "account-differs")


@remedy
def stop_second_master(cluster: Cluster) -> None:
    start_consumer(cluster, cluster.start_single())
    second = cluster.start_server("broker", "second", cluster.settings)
    reset = printed(cluster, "several-masters", "group reset")[0]
    second.stop()
    await_end(cluster, "several-masters")
    # The remaining master returns to the routes with its next registration.
    await_end(cluster, "broker-missing")
    run_printed(cluster, f"{reset} {GROUP} -t {TOPIC} --to 5m")


@remedy
def raise_read_quota(cluster: Cluster) -> None:
    client = start_consumer(cluster, cluster.start_single(consumerStallTime=STALL_MS))
    client.send(bytes(10_000))
    cluster.run("quota", "set", "--group", GROUP, "--read-bytes", 1_000)

    def read() -> None:
        with suppress(Failed):
            client.pull(0)

    command = printed(cluster, "group-throttled", "quota set", read)[0]
    run_printed(cluster, f"{command} --group {GROUP} --read-bytes 100000000")
    await_end(cluster, "group-throttled", read)


@remedy
def correct_failing_consumers(cluster: Cluster) -> None:
    client = cluster.connect(cluster.start_single(consumerStallTime=STALL_MS))
    for _ in range(30):
        client.send()
    cluster.run("consume", "-t", TOPIC, "-g", GROUP, "--from", "first", "--max", 30, "--reject")
    follow(cluster, "group-failing", "dlq list")


@remedy
def restore_majority_setting(cluster: Cluster) -> None:
    start_two_brokers(cluster)
    add_broker(cluster, "broker-c")
    follow(cluster, "broker-not-joined", "broker join")
    cluster.run("broker", "config", "--broker", "broker-c", "transactionCheckMax=7")
    follow(cluster, "setting-differs", "broker config")


@remedy
def repair_bucket(cluster: Cluster) -> None:
    bucket = cluster.start_bucket()
    client = cluster.connect(cluster.start_single())
    bucket.is_down = True
    command = printed(cluster, "tier-failing", "tier status", client.send)[0]
    if "503" not in cluster.try_run(*shlex.split(command)[1:]).stdout:
        raise Failed(f"{command} does not show the bucket's error")
    bucket.is_down = False
    await_end(cluster, "tier-failing")


def lose_store_with_backup(cluster: Cluster) -> Server:
    cluster.start_bucket()
    broker = cluster.start_single()
    cluster.connect(broker).send()
    await_backup(broker)
    broker.kill()
    shutil.rmtree(broker.store)
    broker.start()
    broker.wait_for("/healthz")
    return broker


@remedy
def restore_lost_store(cluster: Cluster) -> None:
    broker = lose_store_with_backup(cluster)
    commands = printed(cluster, "tier-conflict", "store restore")
    broker.stop()
    shutil.rmtree(broker.store)
    run_printed(cluster, commands[0], FILE=broker.config, DIR=broker.store)
    broker.start()
    broker.wait_for("/readyz")
    await_end(cluster, "tier-conflict")
    follow(cluster, "lost-tail", "broker end-lost-tail")


@remedy
def continue_without_backup(cluster: Cluster) -> None:
    lose_store_with_backup(cluster)
    follow(cluster, "tier-conflict", "tier new-history")
    deletion = printed(cluster, "data-set-aside", "tier delete-history")[-1]
    # The fix requires this flag within 24 hours.
    run_printed(cluster, f"{deletion} --force")
    await_end(cluster, "data-set-aside")


def postpone_retention(cluster: Cluster) -> list[str]:
    client = start_consumer(cluster, cluster.start_single())
    client.send()
    # The message must be older than the new retention.
    time.sleep(2)
    client.propose_retention("1s")
    return printed(cluster, "retention-pending", "topic update")


@remedy
def undo_shorter_retention(cluster: Cluster) -> None:
    run_printed(cluster, postpone_retention(cluster)[0])
    await_end(cluster, "retention-pending")


@remedy
def confirm_shorter_retention(cluster: Cluster) -> None:
    run_printed(cluster, postpone_retention(cluster)[1])
    await_end(cluster, "retention-pending")


@remedy
def skip_blocking_message(cluster: Cluster) -> None:
    client = start_consumer(cluster, cluster.start_single(consumerStallTime=STALL_MS))
    client.lock()
    client.send()
    client.pull(1)
    follow(cluster, "queue-blocked-by-message", "group reset", client.lock)


def start_mixed_group(cluster: Cluster, on_mismatch: str) -> tuple[Client, Client]:
    """Returns the ordered consumer of tag A, and the consumer of tag B, whose message is next."""
    broker = cluster.start_single(consumerStallTime=STALL_MS)
    cluster.run("group", "update", GROUP, "--on-mismatch", on_mismatch)
    client = start_consumer(cluster, broker, "A")
    client.lock()
    other = cluster.connect(broker, "B")
    other.subscribe()
    client.send(TAGS="B")
    return client, other


@remedy
def discard_messages_of_other_filter(cluster: Cluster) -> None:
    client, _ = start_mixed_group(cluster, "wait")
    follow(cluster, "queue-blocked-by-filter", "group update", lambda: client.consume(1))


@remedy
def return_to_skipped_message(cluster: Cluster) -> None:
    client, _ = start_mixed_group(cluster, "keep")
    for command in printed(cluster, "messages-skipped", "group reset", lambda: client.consume(1)):
        run_printed(cluster, command)
    await_end(cluster, "messages-skipped")


@remedy
def return_to_dropped_message(cluster: Cluster) -> None:
    broker = cluster.start_single(consumerStallTime=STALL_MS)
    client = start_consumer(cluster, broker, "A")
    other = cluster.connect(broker, "B")
    other.subscribe()
    client.send(TAGS="B")
    other.unsubscribe()
    wait_until("a pull has passed the message", lambda: client.fetch(1)["nextBeginOffset"] == "2")
    client.commit(2)
    commands = printed(cluster, "messages-dropped", "group reset", client.subscribe)
    run_printed(cluster, commands[0])
    await_end(cluster, "messages-dropped", client.subscribe)


@remedy
def resume_paused_group(cluster: Cluster) -> None:
    client = start_consumer(cluster, cluster.start_single(consumerStallTime=STALL_MS))
    for start, pause in [
        ("group update", [GROUP, "--enabled=false"]),
        ("topic update", [TOPIC, "--permission", "w"]),
        ("broker config", ["brokerPermission=2"]),
    ]:
        cluster.run(*start.split(), *pause)
        follow(cluster, "group-paused", start, client.subscribe)


@remedy
def order_group_of_fifo_topic(cluster: Cluster) -> None:
    client = cluster.connect(cluster.start_single(consumerStallTime=STALL_MS))
    cluster.run("topic", "update", TOPIC, "--type", "fifo", "--yes")
    follow(cluster, "group-unordered", "group update", lambda: client.subscribe("CONSUME_POP"))


@remedy
def renew_certificate(cluster: Cluster) -> None:
    cluster.start_single(**expiring_certificate(cluster))
    follow(cluster, "certificate-expiring", "cluster renew", DIR=cluster.directory / "setup")


@remedy
def forget_retired_gateway(cluster: Cluster) -> None:
    cluster.start_single(proxyProtocolTrustedAddresses="127.0.0.1")
    gateway = cluster.start_gateway()
    gateway.wait_for("/readyz")
    wait_until("the gateway has reported", lambda: str(gateway.port) in cluster.try_run("cluster").stdout)
    gateway.kill()
    follow(cluster, "gateway-silent", "cluster forget-gateway")


@remedy
def grant_missing_permission(cluster: Cluster) -> None:
    accounts = cluster.directory / "plain_acl.yml"
    accounts.write_text("accounts:\n- {accessKey: the-root, secretKey: root-secret, admin: true}\n")
    cluster.account = ("the-root", "root-secret")
    cluster.start_single(aclEnable="true", aclFile=accounts)
    secret = cluster.directory / "secret"
    secret.write_text("shop-secret")
    cluster.run("account", "create", "the-shop", "--allow", "Topic:Other=Pub", "--secret-file", secret)

    def send() -> None:
        cluster.try_run("produce", "-t", TOPIC, "order", account=("the-shop", "shop-secret"))

    follow(cluster, "client-denied", "account update", send)


@remedy
def create_missing_topic(cluster: Cluster) -> None:
    cluster.start_single(autoCreateTopicEnable="false")

    def send() -> None:
        cluster.try_run("produce", "-t", "Ordres", "order")

    follow(cluster, "topic-missing", "topic create", send)
