"""Clients produce and consume jobs while replicas are killed. Every acknowledged job must run."""

import collections
import contextlib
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
from replicas import Cluster, until

JOBS = 5000
PRODUCERS = 4
TIMEOUT_SECONDS = 180
HERE = pathlib.Path(__file__).parent


class Test:
    def __init__(self, cluster):
        self.cluster = cluster
        self.accepted = []
        self.runs = collections.Counter()
        self.should_stop = False
        self.node = None

    def clients(self, first):
        """Yields connections to the replicas in round-robin order."""
        for port in itertools.cycle(self.cluster.ports()[first:] + self.cluster.ports()[:first]):
            try:
                yield greenstalk.Client(("127.0.0.1", port))
            except OSError:
                time.sleep(0.1)

    def put(self, first, bodies):
        clients = self.clients(first)
        client = next(clients)
        for body in bodies:
            while True:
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

    def work_with_jackd(self):
        for port in itertools.cycle(self.cluster.ports()):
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
        ports = itertools.cycle(self.cluster.ports())

        def try_next_replica():
            with contextlib.suppress(greenstalk.Error), greenstalk.Client(("127.0.0.1", next(ports))) as client:
                stats = client.stats()
                if stats["leader"] != "none":
                    return stats
            return None

        return until(try_next_replica, TIMEOUT_SECONDS)

    def kill_leader(self):
        self.cluster.kill(int(self.stats()["leader"]))

    def put_during(self, fault, bodies):
        """Puts the jobs concurrently, and calls `fault` once a quarter of them are acknowledged."""
        before = len(self.accepted)
        for number in range(PRODUCERS):
            start_thread(self.put, number % 3, bodies[number::PRODUCERS])
        until(lambda: len(self.accepted) >= before + len(bodies) // 4, TIMEOUT_SECONDS)
        fault()
        until(lambda: len(self.accepted) == before + len(bodies), TIMEOUT_SECONDS)

    def is_drained(self):
        stats = self.stats()
        return not any(stats[f"current-jobs-{state}"] for state in ["ready", "reserved", "delayed"])


def start_thread(target, *arguments):
    """Starts a daemon thread, so that a failed test exits. An exception in it fails the test; see
    `replicas.fail_at_the_end`.
    """
    thread = threading.Thread(target=target, args=arguments, daemon=True)
    thread.start()
    return thread


def main():
    socket.setdefaulttimeout(40)
    with Cluster("jobs", 11420) as cluster:
        test = Test(cluster)
        test.stats()
        workers = [
            start_thread(test.work_with_greenstalk, 0),
            start_thread(test.work_with_greenstalk, 1),
            start_thread(test.work_with_pystalk, 2),
            start_thread(test.work_with_jackd),
        ]
        bodies = [f"job-{number}" for number in range(JOBS)]
        faults = [test.kill_leader] * 5 + [cluster.kill_all]
        for number, fault in enumerate(faults):
            test.put_during(fault, bodies[number :: len(faults)])
        until(test.is_drained, TIMEOUT_SECONDS)
        test.should_stop = True
        test.node.kill()
        for thread in workers:
            thread.join(TIMEOUT_SECONDS)
            assert not thread.is_alive(), "a worker did not stop"
        lost = set(test.accepted) - set(test.runs)
        repeated = sum(runs > 1 for runs in test.runs.values())
        print(f"{len(test.accepted)} jobs, {cluster.kills} kills, lost: {len(lost)}, ran more than once: {repeated}")
        assert len(test.accepted) == JOBS and not lost, lost


main()
