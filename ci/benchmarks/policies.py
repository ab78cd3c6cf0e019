"""Compares signed sends of an account with ten policy rules and of an account with 10,000."""

import os
import shutil
from contextlib import AbstractContextManager
from pathlib import Path

from .servers import Server, Size, bench, warm_up
from .setups import environment
from .table import Table

COUNTS = (10, 10_000)
# A connection caches its permission for 64 topics, so with more topics most sends are evaluated again.
LOADS = {"one topic": [], "200 topics": ["--topics", 200]}


def account(count: int) -> str:
    """Returns an account whose rules are names and prefixes of several lengths. Only the least precise rule matches."""
    rules = ["Topic:*=ALLOW ALL", "Cluster:*=ALLOW GET"]
    rules += [f"Topic:warm-up-x{number}{'*' * (number % 2)}=DENY PUB" for number in range(count - len(rules))]
    head = f"- accessKey: rules-{count}\n  secretKey: the-secret\n  strict: true\n  policies:\n"
    return head + "".join(f"  - {rule}\n" for rule in rules)


def rules(table: Table, scratch: Path, size: Size) -> None:
    """Alternates between the accounts on one server in short runs, because the machine's speed varies."""
    directory = scratch / "rules"
    directory.mkdir()
    file = directory / "plain_acl.yml"
    file.write_text("accounts:\n" + "".join(map(account, COUNTS)))
    server = Server("hotfire", directory / "broker", "ASYNC", "", ["aclEnable=true", f"aclFile={file}"])

    def signed_by(count: int) -> AbstractContextManager[None]:
        return environment(HOTFIRE_ACCESS_KEY=f"rules-{count}", HOTFIRE_SECRET_KEY="the-secret")

    try:
        for work, flags in LOADS.items():
            load = ["produce", *flags, "--topic"]
            with signed_by(COUNTS[0]):
                server.wait_until_writable()
                warm_up(server, load, size)
            for turn in range(size["turns"]):
                cpu = {}
                for count in sorted(COUNTS, reverse=turn % 2 == 1):
                    os.sync()
                    with signed_by(count):
                        cpu[count] = bench(server, *load, "warm-up", "--duration", "1s")["cpu"]
                values = {f"server CPU-µs, {count:,} rules": cpu[count] for count in COUNTS}
                table.add("hotfire", f"signed sends to {work}", **values, ratio=cpu[COUNTS[1]] / cpu[COUNTS[0]])
    finally:
        server.stop()
        shutil.rmtree(directory, ignore_errors=True)
