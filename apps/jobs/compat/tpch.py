"""Runs two TPC-H queries as 64 tasks on four workers. A worker is killed every two seconds, one
is paused beyond its time to run, and the queue's leader is killed five times. The result must
equal that of a single process.
"""

import contextlib
import decimal
import itertools
import json
import pathlib
import signal
import subprocess
import sys
import tempfile
import threading
import time

import duckdb
import greenstalk

sys.path.append("compat")
from replicas import Cluster, until

PARTS = 32
WORKERS = 4
LEADER_KILLS = 5
RESULTS_PER_LEADER_KILL = 10
# A timeout in seconds that only detects a hang.
TIMEOUT = 180
# The time to run (TTR) of a task, in seconds. Workers hold each task for one second, so that tasks
# are in progress when a process is killed.
TIME_TO_RUN = 4
HOLD = 1

# The queries use only sums and counts, so that partial results can be added up. The first column is
# the grouping key.
QUERIES = {
    1: """SELECT l_returnflag || l_linestatus, sum(l_quantity), sum(l_extendedprice),
            sum(l_extendedprice * (1 - l_discount)), sum(l_extendedprice * (1 - l_discount) * (1 + l_tax)), count(*)
          FROM '{files}' WHERE l_shipdate <= DATE '1998-09-02' GROUP BY ALL""",
    6: """SELECT 'revenue', sum(l_extendedprice * l_discount)
          FROM '{files}' WHERE l_shipdate >= DATE '1994-01-01' AND l_shipdate < DATE '1995-01-01'
            AND l_discount BETWEEN 0.05 AND 0.07 AND l_quantity < 24""",
}


def run(query, files):
    return [[row[0], *map(str, row[1:])] for row in duckdb.sql(QUERIES[query].format(files=files)).fetchall()]


def connections(ports, watch="chunks"):
    """Yields connections to the replicas in round-robin order."""
    replicas = itertools.cycle(ports)

    def connect():
        with contextlib.suppress(greenstalk.Error):
            return greenstalk.Client(("127.0.0.1", next(replicas)), use="results", watch=watch)
        return None

    while True:
        yield until(connect, TIMEOUT)


def work(ports):
    clients = connections(ports)
    client = next(clients)
    while True:
        try:
            job = client.reserve()
            query, files = json.loads(job.body)
            print(f"query {query}, {pathlib.Path(files).stem}", flush=True)
            rows = run(query, files)
            time.sleep(HOLD)
            client.put(json.dumps([job.body, rows]))
            client.delete(job)
            print("waiting", flush=True)
        except (OSError, greenstalk.Error):
            client = next(clients)


class Worker:
    """A worker process and its last line of output."""

    def __init__(self, ports, number):
        ports = ports[number % 3 :] + ports[: number % 3]
        command = [sys.executable, __file__, "work", *map(str, ports)]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.state = "starting"
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for line in self.process.stdout:
            self.state = line.strip()

    def send(self, signum):
        self.process.send_signal(signum)


class Progress:
    """The progress display."""

    def __init__(self, cluster, workers):
        self.cluster, self.workers = cluster, workers
        self.results = {}
        self.killed = 0
        self.repeated = 0
        self.finished = threading.Event()

    def is_complete(self):
        return len(self.results) == PARTS * len(QUERIES)

    def draw(self):
        done = len(self.results)
        total = PARTS * len(QUERIES)
        lines = [f"tasks    {'█' * done}{'░' * (total - done)} {done} of {total}"]
        lines += [f"worker {number + 1} {worker.state}" for number, worker in enumerate(self.workers)]
        lines += [f"killed   {self.killed} workers, {self.cluster.kills} leaders"]
        print("\n".join(f"\033[K{line}" for line in lines), flush=True)
        return len(lines)

    def keep_drawing(self):
        """Redraws continuously on a terminal. Otherwise, prints only the final state."""
        while not self.finished.is_set():
            height = self.draw() if sys.stdout.isatty() else 0
            time.sleep(0.2)
            if height:
                print(f"\033[{height}A", end="")
        self.draw()


def kill_workers(progress, ports):
    """Pauses the first worker during a task, beyond its time to run. Kills the others in turn."""
    paused = progress.workers[0]
    until(lambda: paused.state.startswith("query"), TIMEOUT)
    paused.send(signal.SIGSTOP)
    paused.state = "paused"
    for turn in itertools.count(1):
        if progress.finished.wait(2):
            return
        if turn == 4:
            paused.send(signal.SIGCONT)
        number = 1 + turn % (WORKERS - 1)
        progress.workers[number].send(signal.SIGKILL)
        progress.killed += 1
        progress.workers[number] = Worker(ports, number)


def kill_leader(cluster):
    clients = connections(cluster.ports())

    def leader():
        with contextlib.suppress(greenstalk.Error), next(clients) as client:
            replica = client.stats()["leader"]
            return None if replica == "none" else int(replica)
        return None

    cluster.kill(until(leader, TIMEOUT))


def collect(progress):
    """Collects the results. Leader kills depend on the number of results, so that all of them occur
    during the computation.
    """
    cluster = progress.cluster
    clients = connections(cluster.ports(), watch="results")
    client = next(clients)
    while not progress.is_complete():
        if cluster.kills < min(LEADER_KILLS, len(progress.results) // RESULTS_PER_LEADER_KILL):
            kill_leader(cluster)
        try:
            job = client.reserve(timeout=TIMEOUT)
            chunk, rows = json.loads(job.body)
            progress.repeated += chunk in progress.results
            progress.results[chunk] = rows
            client.delete(job)
        except greenstalk.TimedOutError as error:
            raise AssertionError("a result is missing") from error
        except (OSError, greenstalk.Error):
            client = next(clients)


def add_up(results):
    """Adds up the partial results of each query."""
    sums = {}
    for chunk, rows in results.items():
        query, _ = json.loads(chunk)
        for group, *values in rows:
            values = [decimal.Decimal(value) for value in values]
            before = sums.get((query, group), [0] * len(values))
            sums[query, group] = [one + other for one, other in zip(before, values)]
    return sums


def main():
    with tempfile.TemporaryDirectory() as directory, Cluster("jobs", 11430) as cluster:
        tpchgen = pathlib.Path(sys.executable).parent / "tpchgen-cli"
        options = ["--scale-factor=1", "--tables=lineitem", f"--parts={PARTS}", f"--output-dir={directory}"]
        subprocess.run([tpchgen, "parquet", *options], check=True)
        client = next(connections(cluster.ports()))
        client.use("chunks")
        chunks = [(query, str(file)) for query in QUERIES for file in sorted(pathlib.Path(directory).rglob("*.parquet"))]
        for chunk in chunks:
            client.put(json.dumps(chunk), ttr=TIME_TO_RUN)

        workers = [Worker(cluster.ports(), number) for number in range(WORKERS)]
        progress = Progress(cluster, workers)
        threads = [
            threading.Thread(target=kill_workers, args=[progress, cluster.ports()]),
            threading.Thread(target=progress.keep_drawing),
        ]
        for thread in threads:
            thread.start()
        try:
            collect(progress)
        finally:
            progress.finished.set()
            for thread in threads:
                thread.join()
            for worker in progress.workers:
                worker.send(signal.SIGKILL)

        expected = {json.dumps([query, "all"]): run(query, f"{directory}/**/*.parquet") for query in QUERIES}
        assert add_up(progress.results) == add_up(expected), "the sums differ"
        assert cluster.kills == LEADER_KILLS and progress.killed > 0, "the faults were not injected"
        print(f"the sums match a single-process run; {progress.repeated} duplicate results were ignored")


if sys.argv[1:2] == ["work"]:
    work(sys.argv[2:])
else:
    main()
