"""Flips a bit on the disk of one replica. The replica must repair itself without losing a line."""

import json
import pathlib
import subprocess
import sys
import time
import urllib.request

sys.path.append("compat")
from replicas import Cluster

LINES = 2_000
# A timeout in seconds that only detects a hang.
TIMEOUT = 300


def send(port, path, body=None):
    """Retries a request until the replica responds."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            headers = {"Content-Type": "application/json"}
            request = urllib.request.Request(f"http://127.0.0.1:{port}/{path}", body, headers)
            with urllib.request.urlopen(request, timeout=30) as response:
                return response.read().decode()
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def lines(port):
    streams = json.loads(send(port, "loki/api/v1/query_range?query={}&limit=100000&direction=forward"))["data"]["result"]
    return [text for stream in streams for _, text in stream["values"]]


def flip_bit(directory, text):
    """Flips one bit of `text` in a replica's WAL."""
    for file in pathlib.Path(directory).rglob("*.wal"):
        data = bytearray(file.read_bytes())
        at = data.find(text)
        if at >= 0:
            data[at] ^= 1
            file.write_bytes(data)
            return
    sys.exit(f"{text} was not found in {directory}")


def main():
    with Cluster("logs", 11510) as cluster:
        leader = int(send(cluster.port, "ready").split()[2])
        expected = [f"line {number}" for number in range(LINES)]
        for text in expected:
            values = [[str(time.time_ns()), text]]
            body = {"streams": [{"stream": {"app": "test"}, "values": values}]}
            send(cluster.port, "loki/api/v1/push", json.dumps(body).encode())

        victim = leader % 3 + 1
        subprocess.run(["kill", "-9", str(cluster.processes[victim])], check=True)
        # The demo restarts the replica after three seconds.
        time.sleep(0.5)
        flip_bit(f"{cluster.dir.name}/{victim}", b"line 1000")
        assert all(lines(port) == expected for port in cluster.ports())
        data_dir = pathlib.Path(cluster.dir.name, str(victim))
        assert b"is corrupt at byte" in (data_dir / "members").read_bytes(), "the repair was not recorded"

        subprocess.run(["kill", "-9", str(cluster.processes[victim])], check=True)
        time.sleep(0.5)
        (data_dir / "state/state").write_text("not what was written")
        assert all(lines(port) == expected for port in cluster.ports())
        assert b"state is corrupt" in (data_dir / "members").read_bytes(), "the second repair was not recorded"

        print(f"{LINES} lines, lost: 0")


main()
