"""Measures write latency while a large database is forked and while it is transferred to a new
replica. Usage: large.py MEGABYTES
"""

import os
import pathlib
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time

from clients import Connection, ask

sys.path.append("compat")
from three import replace, serve

MEGABYTES = int(sys.argv[1]) if len(sys.argv) > 1 else 2_000
PORT = 11600


def make(path):
    file = sqlite3.connect(path)
    file.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, x BLOB)")
    file.execute("CREATE TABLE counters (id INTEGER PRIMARY KEY, value INTEGER)")
    file.execute("INSERT INTO counters VALUES (1, 0)")
    file.executemany("INSERT INTO t (x) VALUES (?)", ((os.urandom(100_000),) for _ in range(MEGABYTES * 10)))
    file.commit()


def write(times, is_over):
    """Writes in a loop and records each latency. A write may be retried after a leader change."""
    while not is_over.is_set():
        started_at = time.monotonic()
        ask(f"http://127.0.0.1:{PORT + 1}", "UPDATE counters SET value = value + 1")
        times.append(time.monotonic() - started_at)


def await_copy(replica):
    """Waits until this replica has applied the fork."""
    while Connection(PORT + replica).metric("sql_databases") < 2:
        time.sleep(0.1)


def measure(what, work):
    times, is_over = [], threading.Event()
    writer = threading.Thread(target=write, args=[times, is_over])
    writer.start()
    started_at = time.monotonic()
    work()
    seconds = time.monotonic() - started_at
    is_over.set()
    writer.join()
    times.sort()
    print(f"{what}: {seconds:.1f} s, {len(times)} writes, median {times[len(times) // 2] * 1000:.0f} ms, maximum {times[-1] * 1000:.0f} ms", flush=True)


def main():
    with tempfile.TemporaryDirectory(dir=os.environ.get("LARGE_DIR")) as directory:
        file = pathlib.Path(directory, "file")
        make(file)
        replicas = [serve("sql", PORT, directory, replica, [1, 2, 3]) for replica in [1, 2, 3]]
        time.sleep(2)
        started_at = time.monotonic()
        subprocess.run(["curl", "-sS", "--fail-with-body", "-T", file, f"http://127.0.0.1:{PORT + 1}/file"], check=True)
        print(f"uploaded {MEGABYTES} MB in {time.monotonic() - started_at:.1f} s", flush=True)
        measure("baseline", lambda: time.sleep(10))
        measure("during a fork", lambda: (Connection(PORT + 1).manage("default/fork/copy"), [await_copy(replica) for replica in [1, 2, 3]]))
        measure("while a new replica catches up", lambda: replicas.append(replace("sql", PORT, directory, 3, 4)))
        for replica in replicas:
            replica.kill()
            replica.wait()


main()
