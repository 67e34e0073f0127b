"""Tests leader failover with 64 clients that use the two followers and never retry.

Usage: `failover.py jobs|logs [ROUNDS]`

The leader fails in four ways. No request may fail, and each job or line must be stored
exactly once, in the order in which its client sent it. Each replica runs in a network
namespace, which requires root.
"""

import concurrent.futures
import contextlib
import ctypes
import itertools
import json
import pathlib
import signal
import socket
import statistics
import sys
import tempfile
import threading
import time
import urllib.parse
import urllib.request

import greenstalk
from replicas import PROFILE

sys.path.append(str(pathlib.Path(__file__).parents[2] / "apps/system"))
from network import Network

PORT = 11620
MEMBERS = [1, 2, 3]
FAULTS = ["killed", "paused", "partitioned", "shut down"]
CLIENTS = 64
PAUSE_SECONDS = 0.02
# Longer than the apps' proposal timeout.
TIMEOUT_SECONDS = 60


def address(host):
    """Returns the IP address of a host. The clients run on host 9."""
    return f"10.116.0.{host}"


class Jobs:
    """A `jobs` client with its own tube."""

    def __init__(self, replica, name):
        self.client = greenstalk.Client((address(replica), PORT), use=name, watch=name)

    @staticmethod
    def leader(replica):
        with greenstalk.Client((address(replica), PORT)) as client:
            leader = client.stats()["leader"]
        return None if leader == "none" else int(leader)

    def send(self, text):
        self.client.put(text)

    def stored(self):
        texts = []
        while True:
            try:
                job = self.client.reserve(timeout=0)
            except greenstalk.TimedOutError:
                return texts
            texts.append(job.body)
            self.client.delete(job)

    def close(self):
        self.client.close()


class Logs:
    """A `logs` client with its own stream. It uses RELP without a UUID, because `logs`
    deduplicates other input, which would hide duplicates.
    """

    def __init__(self, replica, name):
        self.replica, self.name = replica, name
        self.numbers = itertools.count(1)
        self.socket = socket.create_connection((address(replica), PORT))
        self.responses = self.socket.makefile("rb")
        self.call("open", "relp_version=0")

    @staticmethod
    def get(replica, path, **parameters):
        url = f"http://{address(replica)}:{PORT}/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url) as response:
            return response.read().decode()

    @staticmethod
    def leader(replica):
        return int(Logs.get(replica, "ready").split()[2])

    def call(self, command, data):
        self.socket.sendall(f"{next(self.numbers)} {command} {len(data)} {data}\n".encode())
        response = self.responses.readline()
        assert b" 200 OK" in response, f"{self.name}: unexpected response to {data!r}: {response!r}"
        _, _, length, text = response.split(b" ", 3)
        self.responses.read(int(length) + 1 - len(text))

    def send(self, text):
        self.call("syslog", f"<13>1 - host {self.name} - - - {text}")

    def stored(self):
        query = f'{{app="{self.name}"}}'
        response = self.get(self.replica, "loki/api/v1/query_range", query=query, limit=100_000, direction="forward")
        return [text for stream in json.loads(response)["data"]["result"] for _, text in stream["values"]]

    def close(self):
        self.responses.close()
        self.socket.close()


class Cluster:
    def __init__(self, app, directory, hosts):
        self.app, self.directory, self.hosts = app, directory, dict(zip(MEMBERS, hosts))
        self.client = {"jobs": Jobs, "logs": Logs}[app]
        self.processes = {replica: self.start(replica) for replica in MEMBERS}

    def start(self, replica):
        members = ",".join(f"{member}={address(member)}:7000" for member in MEMBERS)
        flags = ["--id", replica, "--members", members, "--listen", f"{address(replica)}:{PORT}", "--data-dir", f"{self.directory}/{replica}"]
        return self.hosts[replica].start("/dev/stderr", f"target/{PROFILE}/little-raft-{self.app}", "serve", *flags)

    def leader(self, replicas):
        """Waits until these replicas agree that one of them is the leader."""
        end = time.monotonic() + TIMEOUT_SECONDS
        while True:
            try:
                named = [self.client.leader(replica) for replica in replicas]
                if len(set(named)) == 1 and named[0] in replicas:
                    return named[0]
            except (OSError, greenstalk.Error) as error:
                named = error
            assert time.monotonic() < end, f"{replicas} have no leader: {named}"
            time.sleep(0.05)

    def begin_fault(self, fault, replica):
        if fault == "partitioned":
            self.hosts[replica].disconnect()
        else:
            signals = {"killed": signal.SIGKILL, "paused": signal.SIGSTOP, "shut down": signal.SIGTERM}
            self.processes[replica].send_signal(signals[fault])

    def end_fault(self, fault, replica):
        if fault == "partitioned":
            self.hosts[replica].connect()
        elif fault == "paused":
            self.processes[replica].send_signal(signal.SIGCONT)
        else:
            code = self.processes[replica].wait(TIMEOUT_SECONDS)
            assert fault == "killed" or code == 0, f"replica {replica} did not shut down cleanly: exit code {code}"
            self.processes[replica] = self.start(replica)


def write(client, started, elected):
    """Sends requests until one that started after the election succeeds. Returns the latency of
    each text in seconds, and raises if a request fails.
    """
    calls = {}
    started.wait()
    while True:
        is_last, text, started_at = elected.is_set(), f"number {len(calls)}", time.monotonic()
        client.send(text)
        calls[text] = time.monotonic() - started_at
        if is_last:
            return calls
        time.sleep(PAUSE_SECONDS)


def run_round(cluster, fault, name):
    """Returns the latency of each request in seconds."""
    leader = cluster.leader(MEMBERS)
    remaining = [replica for replica in MEMBERS if replica != leader]
    clients = [cluster.client(remaining[number % 2], f"{name}-{number}") for number in range(CLIENTS)]
    started, elected = threading.Barrier(CLIENTS + 1), threading.Event()
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as threads:
        writing = [threads.submit(write, client, started, elected) for client in clients]
        try:
            started.wait()
            # Let the clients run for a while, so that their requests are at different stages when
            # the fault is injected.
            time.sleep(0.2)
            cluster.begin_fault(fault, leader)
            cluster.leader(remaining)
        finally:
            elected.set()
        calls = [writer.result() for writer in writing]
        cluster.end_fault(fault, leader)
        cluster.leader(MEMBERS)
        for sent, stored in zip(calls, threads.map(cluster.client.stored, clients)):
            assert stored == list(sent), f"{name}: sent {list(sent)}, stored {stored}"
    for client in clients:
        client.close()
    return [seconds for sent in calls for seconds in sent.values()]


@contextlib.contextmanager
def on(host):
    """Temporarily moves this thread, and any thread that it starts, into the host's network
    namespace.
    """
    with open(f"/run/netns/{host.namespace}") as there, open("/proc/self/ns/net") as here:
        setns = ctypes.CDLL(None).setns
        assert setns(there.fileno(), 0) == 0
        try:
            yield
        finally:
            assert setns(here.fileno(), 0) == 0


def main(app, rounds="2"):
    socket.setdefaulttimeout(TIMEOUT_SECONDS)
    addresses = {f"{app}{host}": address(host) for host in [*MEMBERS, 9]}
    with tempfile.TemporaryDirectory(prefix=f"{app}-") as directory, Network(addresses) as hosts, on(hosts[-1]):
        cluster = Cluster(app, directory, hosts)
        for fault in FAULTS:
            each = [run_round(cluster, fault, f"{fault.split()[0]}-{number}") for number in range(int(rounds))]
            longest = [1000 * max(seconds) for seconds in each]
            print(
                f"{app}, leader {fault} {rounds} times: {sum(map(len, each))} requests, none failed, each stored once; "
                f"maximum latency {statistics.median(longest):.0f} ms ({min(longest):.0f} to {max(longest):.0f})"
            )


main(*sys.argv[1:])
