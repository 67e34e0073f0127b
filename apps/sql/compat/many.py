"""Tests one database per customer at scale. With the default of 10,000, creation time, memory
use, restart time and read latency must meet their targets. Usage: many.py [COUNT [restart|latency]]

`restart` and `latency` run only that measurement, directly after creating the databases.
"""

import concurrent.futures
import pathlib
import re
import statistics
import sys
import tempfile
import time

from clients import Connection, figures, leader_among, start_load

sys.path.append("compat")
from figures import show
from replicas import replace, serve, until

COUNT = int(sys.argv[1]) if len(sys.argv) > 1 else 10_000
ONLY = sys.argv[2] if len(sys.argv) > 2 else None
PORT = 11660
NAMES = [f"customer-{number}" for number in range(COUNT)]
SCHEMA = ["CREATE TABLE events (id INTEGER PRIMARY KEY, value, text)", "CREATE INDEX by_value ON events (value)", "CREATE TABLE owner (name)"]
INSERT, SELECT = "INSERT INTO events (value, text) VALUES (?, hex(randomblob(50)))", "SELECT count(*) FROM events WHERE value = ?"
missed = []


def report(text, is_met):
    print(text, flush=True)
    if not is_met:
        missed.append(text)


def for_all(port, work, clients=16):
    def part(names):
        connection = Connection(port)
        return [work(connection, name) for name in names]

    with concurrent.futures.ThreadPoolExecutor(clients) as pool:
        return list(pool.map(part, [NAMES[first::clients] for first in range(clients)]))


def create(port):
    def create_one(connection, name):
        connection.manage(f"{name}/create")
        connection.execute(name, "BEGIN", *SCHEMA, f"INSERT INTO owner VALUES ('{name}')", "COMMIT")

    started_at = time.monotonic()
    for_all(port, create_one)
    seconds = time.monotonic() - started_at
    report(f"created {COUNT} databases with their tables in {seconds:.0f} s", seconds < 600)


def keep_busy(port, replicas):
    busy = NAMES[:500]
    loads = [start_load(port, sql, busy, clients=len(busy), seconds=COUNT / 500) for sql in [INSERT, SELECT]]
    inserts, selects = map(figures, loads)
    peak = lambda process: int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{process.pid}/status").read_text())[1]) >> 10
    most = max(map(peak, replicas.values()))
    rates = f"{inserts['rate']:,.0f} inserts/s and {selects['rate']:,.0f} selects/s"
    report(f"{len(busy)} active databases, {rates}: peak memory {most} MiB per process", most <= 1024)


def open_idle(port):
    """Measures the cost of opening a database. The first pass verifies each file, which is
    closed again before the second.
    """
    connection, times = Connection(port), ([], [])
    for name in NAMES[-1500:] * 2:
        for part in times:
            started_at = time.perf_counter()
            connection.execute(name, "SELECT name FROM owner")
            part.append(1000 * (time.perf_counter() - started_at))
    closed, opened = (sorted(part[len(part) // 2 :])[len(part) // 4] for part in times)
    print(f"read latency: {closed:.2f} ms for a closed database, {opened:.2f} ms for an open one")


def measure_reads_during_writes(port, clients):
    seconds = 2 if ONLY else COUNT / 5000
    read = lambda: figures(start_load(port, SELECT, [NAMES[-1]], seconds=seconds, pause="1ms"))["p99_ms"] * 1000
    rounds = []
    for _ in range(5):
        before = read()
        writer = start_load(port, INSERT, [NAMES[0]], clients=clients, seconds=seconds + 0.2)
        rounds.append((read(), before))
        figures(writer)
    show(f"p99 read latency of another database in microseconds, {clients} writers", "with writers", "before", rounds)
    if statistics.median(busy / quiet for busy, quiet in rounds) > 3:
        missed.append(f"p99 read latency with {clients} writers")


def restart(directory, replicas):
    for process in replicas.values():
        process.kill()
    for process in replicas.values():
        process.wait()
    started_at = time.monotonic()
    replicas.update({replica: serve("sql", PORT, directory, replica, [1, 2, 3]) for replica in replicas})
    for replica in replicas:
        until(lambda: Connection(PORT + replica).execute(NAMES[COUNT // 2], "INSERT INTO events (value) VALUES (0)"))
        until(lambda: Connection(PORT + replica).send("GET", f"/dev/{NAMES[0]}/file"))
    seconds = time.monotonic() - started_at
    report(f"all three replicas were killed and recovered within {seconds:.1f} s", seconds < 5)


def restart_lagging_replica(directory, replicas, leader):
    """Restarts a replica that lags behind the retained log. Its snapshot must omit the large,
    unchanged database.
    """
    connection, lagging = Connection(leader), (leader - PORT) % 3 + 1
    connection.execute(NAMES[1], "INSERT INTO events (text) VALUES (randomblob(60000000))")
    Connection(PORT + lagging).send("GET", f"/dev/{NAMES[1]}/file")
    replicas[lagging].terminate()
    replicas[lagging].wait()
    files = lambda: set(pathlib.Path(directory, str(lagging), "state/databases").glob("*.sqlite"))
    before = files()
    for _ in range(200):
        connection.execute(NAMES[2], "UPDATE owner SET name = randomblob(1000000)")
    connection.execute(NAMES[2], "UPDATE owner SET name = 0")
    replicas[lagging] = serve("sql", PORT, directory, lagging, [1, 2, 3])
    until(lambda: Connection(PORT + lagging).send("GET", f"/dev/{NAMES[2]}/file"))
    written = int(re.search(r"wchar: (\d+)", pathlib.Path(f"/proc/{replicas[lagging].pid}/io").read_text())[1]) / 1e6
    received = [file.name.split(".")[0] for file in files() - before]
    assert received == [NAMES[2]], f"the snapshot contained {received}"
    assert written < 30, f"the replica wrote {written} MB"
    print(f"a lagging replica received only the changed database and wrote {written:.0f} MB")


def add_member(directory, replicas):
    started_at = time.monotonic()
    replicas[4] = replace("sql", PORT, directory, 3, 4)
    Connection(PORT + 4).send("GET", "/file")
    seconds = time.monotonic() - started_at
    theirs = for_all(PORT + 1, lambda connection, name: hash(connection.send("GET", f"/dev/{name}/file")), 4)
    # Stop the other replicas, so that the new replica cannot fetch missing files from them.
    for replica in [1, 2, 3]:
        replicas[replica].kill()
    assert len(list(pathlib.Path(directory, "4", "state/databases").glob("customer-*.sqlite"))) == COUNT
    replicas[1].wait()
    replicas[1] = serve("sql", PORT, directory, 1, [1, 2, 3])
    leader_among([PORT + 1, PORT + 4])
    assert theirs == for_all(PORT + 4, lambda connection, name: hash(connection.send("GET", f"/dev/{name}/file")), 4), "the files differ"
    print(f"a new member received all databases in {seconds:.0f} s")


def main():
    with tempfile.TemporaryDirectory(prefix="sql-") as directory:
        replicas = {replica: serve("sql", PORT, directory, replica, [1, 2, 3]) for replica in [1, 2, 3]}
        leader = lambda: leader_among([PORT + replica for replica in replicas])
        try:
            create(leader())
            if ONLY == "latency":
                measure_reads_during_writes(leader(), 64)
            else:
                restart(directory, replicas)
            if not ONLY:
                open_idle(leader())
                keep_busy(leader(), replicas)
                for clients in [1, 64]:
                    measure_reads_during_writes(leader(), clients)
                restart_lagging_replica(directory, replicas, leader())
                add_member(directory, replicas)
        finally:
            for process in replicas.values():
                process.kill()
                process.wait()
    assert (COUNT < 10_000 and not ONLY) or not missed, missed


main()
