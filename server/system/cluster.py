#!/usr/bin/env python3
"""Launches local Little Raft and etcd clusters for the system tests.

Python tests import `Cluster`. Other tests run this file, write one request per line to its standard
input, and read one line in response. Fields are separated by tabs. When its input closes or it
receives SIGTERM, the launcher kills all members and deletes their data.

    add NAME [CLIENT_SCHEME [PEER_SCHEME]]   defines a member; returns its client and peer URLs
    start NAME COMMAND...                    runs COMMAND with the member's flags appended
    kill NAME...                             sends SIGKILL and waits for the members to exit
    running NAME                             returns `true` or `false`
    leader                                   returns the leader's name, or an empty line
    identity NAME                            returns the flags for `snapshot restore`
    dir                                      returns the directory with NAME/data and NAME.log
    ports COUNT                              returns unused TCP ports
"""

import base64
import contextlib
import http.client
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

REQUEST_ERRORS = (OSError, http.client.HTTPException)
# These ports are below Linux's ephemeral range, so outgoing connections do not use them.
_ports = random.sample(range(20_000, 30_000), 10_000)


def free_port():
    """Returns an unused TCP port, and never the same one twice."""
    while True:
        port = _ports.pop()
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


def until(what, condition, timeout=60):
    """Polls `condition` until it returns a true value, and returns it. Retries failed requests."""
    deadline = time.monotonic() + timeout
    while True:
        with contextlib.suppress(*REQUEST_ERRORS):
            if result := condition():
                return result
        assert time.monotonic() < deadline, f"timed out after {timeout} s waiting for {what}"
        time.sleep(0.1)


def encoded(data):
    """Encodes a key or value for the JSON gateway."""
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class Process:
    """A restartable process that logs to the cluster's directory and is killed with the cluster."""

    def __init__(self, cluster, name):
        self.cluster, self.name, self.log = cluster, name, cluster.dir / f"{name}.log"
        self.command = self.process = None
        cluster.processes.append(self)

    def flags(self):
        return []

    def start(self, *command, **variables):
        """Runs `command`, or else the previous command, with additional environment variables."""
        self.command = command or self.command
        with self.log.open("a") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = subprocess.Popen([*self.command, *self.flags()], env=os.environ | variables, **streams)

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def cpu_seconds(self):
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Member(Process):
    """A server that keeps its data directory and its URLs across restarts."""

    def __init__(self, cluster, name, client_scheme="http", peer_scheme="http"):
        super().__init__(cluster, name)
        self.client_url = f"{client_scheme}://127.0.0.1:{free_port()}"
        self.peer_url = f"{peer_scheme}://127.0.0.1:{free_port()}"
        # The parent directory also holds the member file.
        self.data = cluster.dir / name / "data"
        self.data.parent.mkdir()
        # If set, this member joins through that member instead of bootstrapping the cluster.
        self.join = None
        cluster.members.append(self)

    @property
    def endpoint(self):
        return self.client_url.partition("://")[2]

    def identity(self):
        """Returns the flags that `serve` and `snapshot restore` have in common."""
        peers = ",".join(f"{member.name}={member.peer_url}" for member in self.cluster)
        return [
            f"--name={self.name}",
            f"--data-dir={self.data}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--join={self.join.peer_url}" if self.join else f"--initial-cluster={peers}",
        ]

    def flags(self):
        return [
            *self.identity(),
            f"--listen-peer-urls={self.peer_url}",
            f"--listen-client-urls={self.client_url}",
            f"--advertise-client-urls={self.client_url}",
        ]

    def wipe(self):
        """Kills the member, and deletes both its data directory and its member file."""
        self.kill()
        shutil.rmtree(self.data.parent)
        self.data.parent.mkdir()

    def corrupt_log(self):
        """Kills the member, and flips a bit in its log."""
        self.kill()
        segment = min(self.data.glob("0*.wal"))
        with segment.open("r+b") as file:
            # This offset is in one of the first batches, so it cannot be part of a torn write.
            file.seek(150)
            byte = file.read(1)[0]
            file.seek(150)
            file.write(bytes([byte ^ 1]))

    def request(self, path, body, timeout=60):
        """Sends a request to the JSON gateway. Raises one of `REQUEST_ERRORS` if it fails."""
        with urllib.request.urlopen(f"{self.client_url}/v3/{path}", json.dumps(body).encode(), timeout) as response:
            return json.load(response)

    def put(self, key, value, timeout=60):
        return self.request("kv/put", {"key": encoded(key), "value": encoded(value)}, timeout)

    def is_healthy(self):
        """Returns false for a wiped member that does not vote yet, which the member list hides."""
        try:
            with urllib.request.urlopen(f"{self.client_url}/health", timeout=5):
                return True
        except REQUEST_ERRORS:
            return False

    def is_leader(self):
        try:
            status = self.request("maintenance/status", {}, timeout=5)
        except REQUEST_ERRORS:
            return False
        return status.get("leader") == status["header"]["member_id"]


class Cluster:
    """A context manager that owns members and their data, and prints their logs on failure."""

    def __init__(self, names=("one", "two", "three"), **schemes):
        self.dir = Path(tempfile.mkdtemp(prefix="little-raft-"))
        self.members, self.processes = [], []
        for name in names:
            Member(self, name, **schemes)

    def __iter__(self):
        return iter(self.members)

    def __getitem__(self, name):
        return {member.name: member for member in self}[name]

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        for process in self.processes:
            process.kill()
        for log in sorted(self.dir.glob("*.log")) if failure else []:
            print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-20:], sep="\n", file=sys.stderr)
        shutil.rmtree(self.dir)

    def start(self, *command):
        """Starts every member with the same command."""
        for member in self:
            member.start(*command)


def handle(cluster, request):
    """Executes one request, and returns the fields of the response."""
    match request:
        case ["add", name, *schemes]:
            member = Member(cluster, name, *schemes)
            return [member.client_url, member.peer_url]
        case ["start", name, *command]:
            cluster[name].start(*command)
        case ["kill", *names]:
            for name in names:
                cluster[name].kill()
        case ["running", name]:
            return [json.dumps(cluster[name].is_running())]
        case ["leader"]:
            return [next((member.name for member in cluster if member.is_leader()), "")]
        case ["identity", name]:
            return cluster[name].identity()
        case ["dir"]:
            return [cluster.dir]
        case ["ports", count]:
            return [free_port() for _ in range(int(count))]
        case _:
            raise ValueError(f"unknown request: {request}")
    return []


def main():
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with Cluster(names=[]) as cluster:
        with contextlib.suppress(KeyboardInterrupt):
            for line in sys.stdin:
                print(*handle(cluster, line.rstrip("\n").split("\t")), sep="\t", flush=True)
        # A second signal must not interrupt the cleanup.
        signal.signal(signal.SIGTERM, signal.SIG_IGN)


if __name__ == "__main__":
    main()
