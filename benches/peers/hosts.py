"""Runs three hosts with many groups on loopback.

Each host is a process whose last arguments are `GROUPS ID DIRECTORY ADDRESS...`. It reads requests
from its standard input, each of which is a line with a name and numbers, and responds with a line
of JSON. The request `write [FAILED_HOST]` returns once every group has accepted a write.
"""

import json
import os
import select
import subprocess
import time
from pathlib import Path

HOSTS = (1, 2, 3)
# A host that has none of the initial groups.
SPARE_HOST = 4
TIMEOUT_SECONDS = 90


class ClusterError(Exception):
    """A host has exited, or the cluster makes no progress."""


class Cluster:
    hosts = HOSTS

    def __init__(self, groups, directory):
        self.groups = groups
        self.directory = Path(directory)
        self.processes = {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill(*self.processes)

    def data_dir(self, host):
        return self.directory / f"host-{host}"

    def start(self, host, command):
        # The addresses contain the process id, so that several scripts can run at once.
        high, low = divmod(os.getpid() % 65536, 256)
        addresses = [f"127.{high}.{low}.{member}:7001" for member in self.hosts]
        arguments = map(str, [*command, self.groups, host, self.data_dir(host), *addresses])
        self.processes[host] = subprocess.Popen(list(arguments), text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def kill(self, *hosts):
        for host in hosts:
            self.processes[host].kill()
        for host in hosts:
            self.processes.pop(host).communicate()

    def send(self, host, *words):
        try:
            print(*words, file=self.processes[host].stdin, flush=True)
        except BrokenPipeError:
            raise ClusterError(f"host {host} has exited") from None

    def receive(self, host):
        output = self.processes[host].stdout
        if not select.select([output], [], [], TIMEOUT_SECONDS)[0]:
            raise ClusterError(f"host {host} has not responded for {TIMEOUT_SECONDS} s")
        if not (line := output.readline()):
            raise ClusterError(f"host {host} has exited")
        return json.loads(line)

    def request(self, host, *words):
        self.send(host, *words)
        return self.receive(host)

    def request_all(self, *words):
        """Returns the responses by host."""
        for host in HOSTS:
            self.send(host, *words)
        return {host: self.receive(host) for host in HOSTS}

    def poll(self, request, condition, goal):
        """Repeats a request on all hosts, and returns the first responses that meet the condition."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition(responses := self.request_all(request)):
            if time.monotonic() > deadline:
                raise ClusterError(f"timed out waiting for {goal}: {responses}")
            time.sleep(0.2)
        return responses

    def pids(self):
        return [process.pid for process in list(self.processes.values())]


def threads(pid):
    return len(os.listdir(f"/proc/{pid}/task"))


def resident_mib(pid):
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20


def peak_resident_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def cpu_seconds(pid):
    # This is the result of `clock_getcpuclockid`, whose clock is more precise than /proc.
    return time.clock_gettime(~pid << 3 | 2)
