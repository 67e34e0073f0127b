"""Compares the put/reserve/delete throughput of three replicas with that of beanstalkd when it
syncs every write.
"""

import multiprocessing
import socket
import subprocess
import sys
import tempfile
import threading
import time

sys.path.append("compat")
from figures import show
from replicas import Cluster

ROUNDS = 5
SECONDS = 3
PROCESSES = 4
JOB = b"put 0 0 60 100\r\n" + b"x" * 100 + b"\r\n"


def cycle(port, end, counts):
    """Puts, reserves and deletes jobs until `end`."""
    client = socket.create_connection(("127.0.0.1", port))
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    responses, count = client.makefile("rb"), 0
    while time.time() < end:
        client.sendall(JOB)
        assert responses.readline().startswith(b"INSERTED")
        client.sendall(b"reserve\r\n")
        word, job, length = responses.readline().split()
        assert word == b"RESERVED"
        responses.read(int(length) + 2)
        client.sendall(b"delete " + job + b"\r\n")
        assert responses.readline() == b"DELETED\r\n"
        count += 1
    counts.append(count)


def work(arguments):
    port, clients, end = arguments
    counts = []
    threads = [threading.Thread(target=cycle, args=[port, end, counts]) for _ in range(clients)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return sum(counts)


def measure(pool, port, clients):
    end = time.time() + SECONDS
    processes = min(clients, PROCESSES)
    return sum(pool.map(work, [(port, clients // processes, end)] * processes)) / SECONDS


def main():
    with tempfile.TemporaryDirectory() as directory, Cluster("jobs", 11450) as cluster, multiprocessing.Pool(PROCESSES) as pool:
        command = ["beanstalkd", "-l", "127.0.0.1", "-p", "11460", "-b", directory, "-f0"]
        beanstalkd = subprocess.Popen(command)
        time.sleep(2)
        for clients in [1, 64]:
            rounds = [(measure(pool, cluster.port, clients), measure(pool, 11460, clients)) for _ in range(ROUNDS)]
            show(f"{clients} clients", "jobs", "beanstalkd -f0", rounds)
        beanstalkd.kill()
        beanstalkd.wait()


main()
