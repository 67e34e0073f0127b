"""Clients produce and consume jobs while replicas are killed. Every acknowledged job must run."""

import collections
import itertools
import pathlib
import socket
import subprocess
import sys
import threading
import time

import greenstalk
import pystalk

sys.path.append("compat")
from replicas import Cluster

JOBS = 5000
PRODUCERS = 4
HERE = pathlib.Path(__file__).parent


class Test:
    def __init__(self, cluster):
        self.cluster = cluster
        self.accepted = []
        self.runs = collections.Counter()
        self.should_stop = False

    def clients(self, first):
        """Yields connections to the replicas in round-robin order."""
        for port in itertools.cycle(self.cluster.ports()[first:] + self.cluster.ports()[:first]):
            try:
                yield greenstalk.Client(("127.0.0.1", port))
            except OSError:
                time.sleep(0.1)

    def put(self, producer):
        clients = self.clients(producer % 3)
        client = next(clients)
        for number in range(JOBS // PRODUCERS):
            while True:
                body = f"{producer}-{number}"
                try:
                    client.put(body, ttr=5)
                    self.accepted.append(body)
                    break
                except (OSError, greenstalk.Error):
                    client = next(clients)

    def work_with_greenstalk(self, first):
        clients = self.clients(first)
        client = next(clients)
        while not self.should_stop:
            try:
                job = client.reserve(timeout=1)
                self.runs[job.body] += 1
                client.delete(job)
            except (greenstalk.TimedOutError, greenstalk.NotFoundError):
                pass
            except (OSError, greenstalk.Error):
                client = next(clients)

    def work_with_pystalk(self, first):
        client = pystalk.BeanstalkClient("127.0.0.1", self.cluster.ports()[first])
        while not self.should_stop:
            try:
                job = client.reserve_job(timeout=1)
                self.runs[job.job_data.decode()] += 1
                client.delete_job(job.job_id)
            except (OSError, pystalk.BeanstalkError):
                # The client reconnects automatically.
                time.sleep(0.01)

    def work_with_jackd(self, first):
        for port in itertools.cycle(self.cluster.ports()[first:]):
            if self.should_stop:
                return
            self.node = subprocess.Popen(["node", HERE / "worker.js", str(port)], stdout=subprocess.PIPE, text=True)
            if self.should_stop:
                self.node.kill()
            for line in self.node.stdout:
                self.runs[line.strip()] += 1
            self.node.wait()

    def stats(self):
        """Returns the stats of the first replica that responds and has a leader."""
        for client in self.clients(0):
            try:
                stats = client.stats()
                if stats["leader"] != "none":
                    return stats
            except (OSError, greenstalk.Error):
                pass


def main():
    socket.setdefaulttimeout(40)
    with Cluster("jobs", 11420) as cluster:
        test = Test(cluster)
        test.stats()
        producers = [threading.Thread(target=test.put, args=[number]) for number in range(PRODUCERS)]
        works = [test.work_with_greenstalk, test.work_with_greenstalk, test.work_with_pystalk, test.work_with_jackd]
        workers = [threading.Thread(target=work, args=[number % 3]) for number, work in enumerate(works)]
        for thread in producers + workers:
            thread.start()
        for _ in range(5):
            time.sleep(1)
            cluster.kill(int(test.stats()["leader"]))
        cluster.kill_all()
        for thread in producers:
            thread.join()
        while any(test.stats()[f"current-jobs-{state}"] for state in ["ready", "reserved", "delayed"]):
            time.sleep(0.2)
        test.should_stop = True
        test.node.kill()
        for thread in workers:
            thread.join()
        lost = set(test.accepted) - set(test.runs)
        more = sum(runs > 1 for runs in test.runs.values())
        print(f"{len(test.accepted)} jobs, {cluster.kills} kills, lost: {len(lost)}, ran more than once: {more}")
        assert len(test.accepted) == JOBS and not lost, lost


main()
