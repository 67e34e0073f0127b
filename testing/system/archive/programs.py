"""Test fixtures: an S3 server, clusters that archive to it, and a write workload."""

import base64
import contextlib
import datetime
import http.client
import itertools
import json
import os
import subprocess
import tempfile
import threading
import time
from pathlib import Path

PROGRAM = os.environ["LITTLE_RAFT"]
KEYS = 10_000
FAILURES = (OSError, http.client.HTTPException)


def ports(count):
    return subprocess.check_output(["testing/system/free-port", str(count)], text=True).split()


def until(what, holds, seconds=90):
    end = time.monotonic() + seconds
    while True:
        with contextlib.suppress(*FAILURES):
            if found := holds():
                return found
        assert time.monotonic() < end, f"timed out waiting for {what}"
        time.sleep(0.05)


def spelled(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).isoformat()


def encoded(data):
    return base64.b64encode(data).decode()


class Process:
    """A process that can be killed and restarted. It is killed when its scene exits."""

    def __init__(self, scene, name, command):
        self.command, self.log, self.environment = command, scene.folder / f"{name}.log", scene.environment
        scene.processes.append(self)
        self.start()

    def start(self, **variables):
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment | variables)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def processor_seconds(self):
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Scene:
    """A temporary directory and an S3 server with the bucket `past`."""

    def __enter__(self):
        self.temporary = tempfile.TemporaryDirectory()
        self.folder, self.processes = Path(self.temporary.name), []
        parts = ["master", "volume", "filer", "s3"]
        self.ports = dict(zip([f"{part}.port{kind}" for part in parts for kind in ["", ".grpc"]], ports(8)))
        self.environment = os.environ | {
            "AWS_ACCESS_KEY_ID": "ours",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.ports['s3.port']}",
        }
        (self.folder / "key").write_text(os.urandom(32).hex())
        self.key = ["--archive-key-file", self.folder / "key"]
        (self.folder / "s3").mkdir()
        flags = [f"-{flag}={port}" for flag, port in self.ports.items()]
        flags += ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3.port.iceberg=0", "-volume.max=100"]
        self.store = Process(self, "s3", ["weed", "server", "-s3", f"-dir={self.folder / 's3'}", "-master.volumeSizeLimitMB=256", *flags])
        until("the bucket", self.make_bucket)
        return self

    def __exit__(self, kind, *_):
        for process in self.processes:
            process.kill()
            if kind:
                print(f"--- {process.log.name}\n{process.log.read_text()[-2000:]}")
        self.temporary.cleanup()

    def shell(self, command):
        where = [f"-{part}=127.0.0.1:{self.ports[part + '.port']}.{self.ports[part + '.port.grpc']}" for part in ["master", "filer"]]
        return subprocess.run(["weed", "shell", *where], input=command, text=True, capture_output=True, timeout=60).stdout

    def make_bucket(self):
        http.client.HTTPConnection("127.0.0.1", self.ports["s3.port"]).connect()
        return "past" in self.shell("s3.bucket.create -name past\ns3.bucket.list")

    def run(self, *args, check=True):
        """Runs one of our commands with the archive's key."""
        ended = subprocess.run([PROGRAM, *args, *self.key], text=True, capture_output=True, env=self.environment, timeout=600)
        assert not (check and ended.returncode), f"{args}: {ended.stderr}"
        return ended


class Member(Process):
    def __init__(self, scene, name, port, flags):
        self.name, self.port = name, port
        super().__init__(scene, name, [PROGRAM, "serve", f"--listen-client-urls=http://127.0.0.1:{port}", *flags])

    def connect(self):
        return contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=30))

    def call(self, path, request):
        with self.connect() as connection:
            return call(connection, path, request)

    def metric(self, name):
        with self.connect() as connection:
            connection.request("GET", "/metrics")
            return float(connection.getresponse().read().decode().split(f"\n{name} ")[1].split()[0])

    def keys(self, revision=0):
        found = self.call("kv/range", {"key": encoded(b"\0"), "range_end": encoded(b"\0"), "revision": revision})
        return pairs(found), int(found["header"]["revision"])


def call(connection, path, request):
    connection.request("POST", f"/v3/{path}", json.dumps(request).encode())
    answer = connection.getresponse()
    body = answer.read()
    if answer.status != 200:
        raise OSError(body)
    return json.loads(body)


def pairs(answer):
    return {kv["key"]: (kv["value"], int(kv["version"])) for kv in answer.get("kvs", [])}


class Cluster:
    """Three members. If `moment` is given, they are first restored from the archive."""

    def __init__(self, scene, name, url=None, flags=(), moment=None):
        found, names = ports(6), [f"{name}{number}" for number in range(3)]
        peers = [f"http://127.0.0.1:{port}" for port in found[3:]]
        initial = ",".join(f"{name}={peer}" for name, peer in zip(names, peers))
        self.members = []
        for name, port, peer in zip(names, found, peers):
            identity = ["--name", name, "--data-dir", scene.folder / name, "--initial-cluster", initial, "--initial-advertise-peer-urls", peer]
            if moment is not None:
                self.history = scene.run("snapshot", "restore", url, *identity, *moment).stdout.split("`--timeline ")[1][:16]
                moment = ["--timeline", self.history]
            archive = ["--archive-url", url, *scene.key] if url else []
            self.members.append(Member(scene, name, port, [*identity, "--listen-peer-urls", peer, *archive, *flags]))
        for member in self.members:
            until("a leader", member.keys)
        if url:
            until("the first snapshot", lambda: self.writer().metric("little_raft_archive_last_snapshot_timestamp_seconds"))

    def writer(self):
        return until("a writer", lambda: next((member for member in self.members if member.metric("little_raft_archive_is_writer")), None))


class Load:
    """Clients that write 256-byte values to 10,000 keys at a fixed rate, without retries."""

    def __init__(self, cluster, rate, clients=8):
        self.cluster, self.pause, self.is_over = cluster, clients / rate, False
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
                    while not self.is_over:
                        # If the writer falls behind schedule, it catches up on at most one second
                        # of missed writes.
                        due = max(due + self.pause, time.time() - 1)
                        time.sleep(max(0, due - time.time()))
                        put = {"key": encoded(f"key/{next(numbers) % KEYS}".encode()), "value": encoded(os.urandom(128).hex().encode())}
                        sent, answer = time.time(), call(connection, "kv/put", put)
                        self.writes.append((sent, time.time(), int(answer["header"]["revision"])))
                return
            except FAILURES as error:
                self.failures.append(error)

    def end(self):
        self.is_over = True
        for thread in self.threads:
            thread.join()
