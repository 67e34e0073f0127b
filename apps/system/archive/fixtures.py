"""Test fixtures: an S3 server, clusters that archive to it, and a write workload."""

import contextlib
import datetime
import functools
import http.client
import itertools
import json
import os
import subprocess
import threading
import time

import cluster as launcher
from cluster import REQUEST_ERRORS, encoded, free_port

PROGRAM = os.environ["LITTLE_RAFT"]
KEYS = 10_000
until = functools.partial(launcher.until, timeout=90)


def rfc3339(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).isoformat()


class Environment(contextlib.ExitStack):
    """An S3 server with the bucket `past`, and the clusters that use it."""

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            self.start_store(stack.enter_context(launcher.Cluster(names=[])))
            self.push(stack.pop_all())
        return self

    def start_store(self, owner):
        parts = ["master", "volume", "filer", "s3"]
        self.ports = {f"{part}.port{kind}": free_port() for part in parts for kind in ["", ".grpc"]}
        os.environ |= {
            "AWS_ACCESS_KEY_ID": "ours",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.ports['s3.port']}",
        }
        (owner.dir / "key").write_text(os.urandom(32).hex())
        self.key = ["--archive-key-file", owner.dir / "key"]
        (owner.dir / "s3").mkdir()
        flags = [f"-{flag}={port}" for flag, port in self.ports.items()]
        flags += ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3.port.iceberg=0", "-volume.max=100"]
        self.store = launcher.Process(owner, "s3")
        self.store.start("weed", "server", "-s3", f"-dir={owner.dir / 's3'}", "-master.volumeSizeLimitMB=256", *flags)
        until("the bucket", self.make_bucket)

    def shell(self, command):
        where = [f"-{part}=127.0.0.1:{self.ports[part + '.port']}.{self.ports[part + '.port.grpc']}" for part in ["master", "filer"]]
        return subprocess.run(["weed", "shell", *where], input=command, text=True, capture_output=True, timeout=60).stdout

    def make_bucket(self):
        http.client.HTTPConnection("127.0.0.1", self.ports["s3.port"]).connect()
        return "past" in self.shell("s3.bucket.create -name past\ns3.bucket.list")

    def run(self, *args, check=True):
        """Runs one of our commands with the archive's key."""
        result = subprocess.run([PROGRAM, *args, *self.key], text=True, capture_output=True, timeout=600)
        assert not (check and result.returncode), f"{args}: {result.stderr}"
        return result


class Member(launcher.Member):
    def connect(self):
        return contextlib.closing(http.client.HTTPConnection(self.endpoint, timeout=30))

    def metric(self, name):
        with self.connect() as connection:
            connection.request("GET", "/metrics")
            return float(connection.getresponse().read().decode().split(f"\n{name} ")[1].split()[0])

    def keys(self, revision=0):
        found = self.request("kv/range", {"key": encoded(b"\0"), "range_end": encoded(b"\0"), "revision": revision})
        return pairs(found), int(found["header"]["revision"])


def post(connection, path, request):
    connection.request("POST", f"/v3/{path}", json.dumps(request).encode())
    response = connection.getresponse()
    body = response.read()
    if response.status != 200:
        raise OSError(body)
    return json.loads(body)


def pairs(response):
    return {kv["key"]: (kv["value"], int(kv["version"])) for kv in response.get("kvs", [])}


class Cluster(launcher.Cluster):
    """Three members. If `restore_flags` is given, they are first restored from the archive."""

    def __init__(self, env, name, url=None, flags=(), restore_flags=None):
        super().__init__(names=[])
        env.push(self)
        for member in [Member(self, f"{name}{number}") for number in range(3)]:
            if restore_flags is not None:
                self.timeline = env.run("snapshot", "restore", url, *member.identity(), *restore_flags).stdout.split("`--timeline ")[1][:16]
                restore_flags = ["--timeline", self.timeline]
            archive = ["--archive-url", url, *env.key] if url else []
            member.start(PROGRAM, "serve", *archive, *flags)
        for member in self.members:
            until("a leader", member.keys)
        if url:
            until("the first snapshot", lambda: self.writer().metric("little_raft_archive_last_snapshot_timestamp_seconds"))

    def writer(self):
        return until("a writer", lambda: next((member for member in self.members if member.metric("little_raft_archive_is_writer")), None))


class Load:
    """Clients that write 256-byte values to 10,000 keys at a fixed rate, without retries."""

    def __init__(self, cluster, rate, clients=8):
        self.cluster, self.pause, self.is_stopped = cluster, clients / rate, False
        # The send time, acknowledgment time and revision of each acknowledged write.
        self.writes, self.failures = [], []
        self.threads = [threading.Thread(target=self.write, args=[client, clients], daemon=True) for client in range(clients)]
        for thread in self.threads:
            thread.start()

    def write(self, client, clients):
        due, numbers = time.time() + self.pause * client / clients, itertools.count(client, clients)
        for member in itertools.islice(itertools.cycle(self.cluster.members), client, None):
            try:
                with member.connect() as connection:
                    while not self.is_stopped:
                        # If the writer falls behind schedule, it catches up on at most one second
                        # of missed writes.
                        due = max(due + self.pause, time.time() - 1)
                        time.sleep(max(0, due - time.time()))
                        put = {"key": encoded(f"key/{next(numbers) % KEYS}".encode()), "value": encoded(os.urandom(128).hex().encode())}
                        sent, response = time.time(), post(connection, "kv/put", put)
                        self.writes.append((sent, time.time(), int(response["header"]["revision"])))
                return
            except REQUEST_ERRORS as error:
                self.failures.append(error)

    def stop(self):
        self.is_stopped = True
        for thread in self.threads:
            thread.join()
