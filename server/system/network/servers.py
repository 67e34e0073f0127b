"""A cluster of servers on the hosts of a `Lab`."""

import contextlib
import itertools
import socket
import statistics
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

sys.path += [str(Path(__file__).parents[1]), str(Path(__file__).parents[3] / "testing/network")]
from cluster import REQUEST_ERRORS, Cluster, Member, encoded, until
from lab import HOSTS, address

PEER_PORT = 2380


class Server(Member):
    def __init__(self, cluster, host):
        super().__init__(cluster, f"host{host}")
        self.host, self.peer_url = host, f"http://{address(host)}:{PEER_PORT}"

    def flags(self):
        return [
            *self.identity(),
            f"--listen-peer-urls=http://{address(self.host)}:{PEER_PORT}",
            f"--listen-client-urls={self.client_url}",
            f"--advertise-client-urls={self.client_url}",
        ]

    def start(self, *command):
        self.cluster.lab.enter(self.host)
        super().start(*command)

    def request(self, *arguments, **options):
        self.cluster.lab.enter(self.host)
        return super().request(*arguments, **options)

    def is_healthy(self):
        self.cluster.lab.enter(self.host)
        return super().is_healthy()

    def get(self, key):
        return self.request("kv/range", {"key": encoded(key)})

    def status(self):
        return self.request("maintenance/status", {})

    def revision(self):
        return int(self.status()["header"]["revision"])


@dataclass
class Load:
    writes: int = 0
    errors: int = 0
    elections: int = 0
    # The longest time without an acknowledged write, in seconds.
    gap: float = 0
    # The median latency of the acknowledged writes, in milliseconds.
    median: float = float("inf")


class Servers(Cluster):
    def __init__(self, lab, binary, is_etcd=False):
        super().__init__(names=[])
        self.lab, self.binary = lab, binary
        self.command = [binary] if is_etcd else [binary, "serve"]
        for host in HOSTS:
            Server(self, host)

    def bootstrap(self, *flags, wrapper=()):
        self.start(*wrapper, *self.command, *flags)
        return self.ready()

    def ready(self):
        """Waits until all members accept writes, and returns them, starting with the leader."""
        for server in self:
            until("a write", lambda: server.put("key", ""))
        leader = until("a leader", lambda: next(filter(Server.is_leader, self), None))
        return sorted(self, key=lambda server: server != leader)

    def term(self):
        return max(int(server.status()["raftTerm"]) for server in self if server.is_running())

    @contextlib.contextmanager
    def load(self, *servers, pause=0.1):
        """Writes through `servers` during the block. The result is complete afterward."""
        term, times, errors, end = self.term(), [time.monotonic()], [], threading.Event()
        latencies = []

        def write(server):
            while not end.wait(pause):
                try:
                    start = time.monotonic()
                    server.put("key", "x" * 128)
                    latencies.append(1000 * (time.monotonic() - start))
                    times.append(time.monotonic())
                except REQUEST_ERRORS as error:
                    errors.append(error)

        load = Load()
        with ThreadPoolExecutor() as pool:
            clients = pool.map(write, servers)
            try:
                yield load
            finally:
                end.set()
            list(clients)
        load.writes, load.errors, load.elections = len(times) - 1, len(errors), self.term() - term
        if latencies:
            load.median = round(statistics.median(latencies), 1)
        load.gap = round(max(b - a for a, b in itertools.pairwise([*sorted(times), time.monotonic()])), 3)

    def use_proxies(self):
        """Makes each host reach each peer through a local TCP proxy, as in a service mesh."""
        for server in self:
            server.peer_url = f"http://127.0.1.{server.host}:{PEER_PORT}"
        for source, target in self.lab.links:
            self.lab.enter(source)
            spawn(accept, socket.create_server((f"127.0.1.{target}", PEER_PORT)), target)


def spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def accept(listener, target):
    while True:
        spawn(forward, listener.accept()[0], target)


def forward(near, target):
    with contextlib.suppress(OSError), near, socket.create_connection((address(target), PEER_PORT)) as far:
        spawn(copy, far, near)
        copy(near, far)


def copy(source, sink):
    with contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
