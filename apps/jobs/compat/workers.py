"""Connects 10,000 waiting workers. One replica's file descriptor limit is too low for its share,
so some workers are accepted only after others disconnect.
"""

import resource
import selectors
import socket
import sys
import time

import greenstalk

sys.path += ["compat", "jobs/compat"]
from many import send_all, connect
from replicas import Cluster

WORKERS = 10_000
PRODUCERS = 100
# The file descriptor limit of replica 3. The replica's log files and peer connections use less than
# a tenth of this limit.
FILES = 1_000
WARNING = "delaying new connections"


def connect_workers(ports):
    """Connects the workers, each of which waits for one job."""
    workers = selectors.DefaultSelector()
    for number in range(WORKERS):
        worker = socket.create_connection(("127.0.0.1", ports[number % 3]))
        worker.sendall(b"reserve\r\n")
        workers.register(worker, selectors.EVENT_READ)
    return workers


def drain_workers(workers):
    """Lets each worker delete its job and disconnect."""
    end = time.time() + 120
    while workers.get_map():
        assert time.time() < end, f"{len(workers.get_map())} workers got no job"
        for key, _ in workers.select(timeout=1):
            word, *job = key.fileobj.recv(100).split()
            if word == b"RESERVED":
                key.fileobj.sendall(b"delete " + job[0] + b"\r\n")
            else:
                assert word == b"DELETED", word
                workers.unregister(key.fileobj)
                key.fileobj.close()


def main():
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with Cluster("jobs", 11530) as cluster:
        producers = [connect(cluster.port + number % 3) for number in range(PRODUCERS)]
        clients = [greenstalk.Client(("127.0.0.1", port)) for port in cluster.ports()]
        resource.prlimit(cluster.processes[3], resource.RLIMIT_NOFILE, (FILES, files))

        workers = connect_workers(cluster.ports())
        waiting = [0]
        deadline = time.monotonic() + 180
        while sum(waiting) < WORKERS * 2 // 3 + FILES // 2 or WARNING not in cluster.output():
            assert time.monotonic() < deadline, f"the workers did not arrive: {waiting} are waiting"
            time.sleep(0.1)
            waiting = [client.stats()["current-waiting"] for client in clients]
        print(f"{sum(waiting):,} of {WORKERS:,} workers are waiting for a job, the rest are in the listen backlog", flush=True)
        assert waiting[2] < FILES

        started_at = time.time()
        for _ in range(WORKERS // PRODUCERS):
            responses = send_all(producers, b"put 0 0 60 4\r\nwork\r\n")
            assert all(word == b"INSERTED" for word, _ in responses)
        drain_workers(workers)
        print(f"all workers received a job within {time.time() - started_at:.1f} s of the first put")
        assert cluster.output().count(WARNING) == 1, cluster.output()


main()
