"""Warms up RocketMQ until its JIT compilers are nearly idle.

A steady rate does not prove that, because the rate is also steady while the compilers wait for a CPU.
"""

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path

from .servers import Server, Size, note

# The compilers' share of the CPU time that ends the warm-up, and the share that invalidates a measurement.
WARM_PERCENT = 2
COLD_PERCENT = 5


def compiler_threads(server: Server) -> dict[int, float]:
    """Returns the CPU seconds of the compiler threads of all replicas, by thread id."""
    threads = {}
    for replica in (server, *server.replicas):
        for thread in Path(f"/proc/{replica.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                name, fields = (thread / "stat").read_text().rsplit(")", 1)
                if "CompilerThre" in name:
                    threads[int(thread.name)] = sum(map(int, fields.split()[11:13])) / os.sysconf("SC_CLK_TCK")
    return threads


def compiler_percent(server: Server, loads: Callable[[], None]) -> float:
    """Runs `loads`, and returns the compilers' share of the server's CPU time."""
    before = compiler_threads(server)
    cpu_before = server.cpu_seconds()
    loads()
    compiling = sum(seconds - before.get(thread, 0) for thread, seconds in compiler_threads(server).items())
    return 100 * compiling / (server.cpu_seconds() - cpu_before)


def set_compiler_niceness(server: Server, niceness: int) -> None:
    for thread in compiler_threads(server):
        # Without this privilege, the warm-up only takes longer.
        with contextlib.suppress(PermissionError, ProcessLookupError):
            os.setpriority(os.PRIO_PROCESS, thread, niceness)


def warm_up(server: Server, loads: Callable[[], None], size: Size) -> None:
    """Repeats `loads` until the server is warm, or until the time limit."""
    if server.is_ours or server.is_warm:
        loads()
        return
    began = time.monotonic()
    # Favour the compilers only slightly, because DLedger's heartbeats must still run in time.
    set_compiler_niceness(server, -5)
    try:
        while time.monotonic() < began + size["compile"]:
            percent = compiler_percent(server, loads)
            note(f"  after {time.monotonic() - began:.0f} s, the JIT compilers take {percent:.1f}% of the CPU time")
            if percent < WARM_PERCENT:
                return
    finally:
        set_compiler_niceness(server, os.getpriority(os.PRIO_PROCESS, server.pid))
