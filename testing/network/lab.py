"""Three hosts in private network namespaces, and a router that adds delay, loss and rate limits.

Real TCP runs end to end. This module needs Linux, root and /dev/net/tun, but not netem.
"""

import contextlib
import ctypes
import fcntl
import heapq
import itertools
import os
import random
import select
import struct
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic

HOSTS = (1, 2, 3)
LIBC = ctypes.CDLL(None)
CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001
# Other threads must not delay the router.
sys.setswitchinterval(0.001)


def address(host):
    return f"10.9.0.{host}"


@dataclass
class Bottleneck:
    """A rate limit with a tail-drop queue. Several links can share one."""

    megabits: float
    queue_seconds: float
    free_at: float = 0

    def departure(self, now, size):
        if self.free_at - now > self.queue_seconds:
            return None
        self.free_at = max(now, self.free_at) + size * 8e-6 / self.megabits
        return self.free_at


@dataclass
class Link:
    """One direction between two hosts."""

    delay: float = 0
    loss: float = 0
    bottleneck: Bottleneck | None = None
    drops: Callable[[bytes], bool] | None = None

    def arrival(self, packet):
        """Returns when the packet arrives, or None if it is lost."""
        drops, bottleneck = self.drops, self.bottleneck
        if random.random() < self.loss or drops and drops(packet):
            return None
        departure = bottleneck.departure(monotonic(), len(packet)) if bottleneck else monotonic()
        return departure and departure + self.delay


class Lab:
    """A context manager that runs the router. A large `mtu` lets it carry more data."""

    def __init__(self, mtu=1500):
        self.links = {pair: Link() for pair in itertools.permutations(HOSTS, 2)}
        self.namespaces, self.devices = {}, {}
        for host in HOSTS:
            self._add_host(host, mtu)
        self.is_open = True
        self.router = threading.Thread(target=self._route)

    def __enter__(self):
        self.router.start()
        return self

    def __exit__(self, *_):
        self.is_open = False
        self.router.join()
        for descriptor in [*self.devices.values(), *self.namespaces.values()]:
            os.close(descriptor)

    def enter(self, host):
        """Moves the calling thread, and thereby its new sockets and processes, to this host."""
        assert LIBC.setns(self.namespaces[host], CLONE_NEWNET) == 0

    def set(self, source=None, target=None, **properties):
        """Changes the links from `source` to `target`. Each defaults to all hosts."""
        for (one, other), link in self.links.items():
            if source in (None, one) and target in (None, other):
                vars(link).update(properties)

    def forget_connections(self):
        """Drops all packets of existing TCP connections, like a firewall that has lost its state."""
        known = set()

        def drops(packet):
            flow = frozenset([(packet[15], packet[20:22]), (packet[19], packet[22:24])])
            is_syn = packet[33] & 2
            if is_syn:
                known.add(flow)
            return flow not in known

        self.set(drops=drops)

    def _add_host(self, host, mtu):
        assert LIBC.unshare(CLONE_NEWNET) == 0, "creating a network namespace requires root"
        self.namespaces[host] = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        self.devices[host] = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self.devices[host], TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN_NO_PI))
        commands = f"""link set lo up
            addr add {address(host)}/32 dev wan
            link set wan mtu {mtu} txqueuelen 10000 up
            route add {address(0)}/24 dev wan congctl cubic"""
        subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)

    def _route(self):
        in_transit, order = [], itertools.count()
        while self.is_open:
            timeout = max(0, in_transit[0][0] - monotonic()) if in_transit else 0.1
            for packet in self._receive(timeout):
                link = self.links.get((packet[15], packet[19]))
                is_ipv4 = packet[0] == 0x45
                if is_ipv4 and link and (arrival := link.arrival(packet)):
                    heapq.heappush(in_transit, (arrival, next(order), packet))
            while in_transit and in_transit[0][0] <= monotonic():
                *_, packet = heapq.heappop(in_transit)
                os.write(self.devices[packet[19]], packet)

    def _receive(self, timeout):
        for device in select.select(self.devices.values(), [], [], timeout)[0]:
            with contextlib.suppress(BlockingIOError):
                for _ in range(64):
                    yield os.read(device, 65536)
