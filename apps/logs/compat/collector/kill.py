"""The OpenTelemetry Collector ships a million lines from four files while the leader is killed
five times. Each file's lines must be stored exactly once. A difference in their order is only
printed.
"""

import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

sys.path.append("compat")
from replicas import Cluster

HERE = pathlib.Path(__file__).parent
FILES = ["mail", "shop", "web", "worker"]
LINES = 250_000
PAGE = 50_000
KILLS = 5
SECONDS_MAX = 200
# A timeout in seconds that only detects a hang.
TIMEOUT = 300


def get(port, path, **parameters):
    """Retries a GET request until the replica responds."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            url = f"http://127.0.0.1:{port}/{path}?{urllib.parse.urlencode(parameters)}"
            with urllib.request.urlopen(url, timeout=60) as response:
                return response.read().decode()
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def stored(port):
    """Returns the number of stored lines."""
    return json.loads(get(port, "loki/api/v1/index/stats", query="{}"))["entries"]


def lines(name):
    """Returns the lines of a file. They include its name, because the collector identifies files
    by their first bytes.
    """
    return [f"{name}: request {number} is done in {number * 7919 % 1000} ms" for number in range(LINES)]


def read(port, query):
    """Returns all lines that match a query, one page at a time."""
    found, start = [], {}
    while True:
        response = get(port, "loki/api/v1/query_range", query=query, limit=PAGE, direction="forward", **start)
        [stream] = json.loads(response)["data"]["result"]
        values = stream["values"]
        if len(values) < PAGE:
            return found + [text for _, text in values]
        # The next page repeats the last timestamp, which more lines may share.
        start = {"start": values[-1][0]}
        found += [text for timestamp, text in values if timestamp != start["start"]]


def main():
    total = LINES * len(FILES)
    with tempfile.TemporaryDirectory() as directory, Cluster("logs", 11480) as cluster:
        leader = lambda: int(get(cluster.port, "ready").split()[2])
        leader()
        for name in FILES:
            pathlib.Path(directory, f"{name}.log").write_text("\n".join(lines(name)) + "\n")
        started_at = time.monotonic()
        with open(f"{directory}/stderr", "w") as stderr:
            environment = {**os.environ, "DIRECTORY": directory, "PORT": str(cluster.port)}
            command = ["target/compat/collector", "--config", HERE / "config.yaml"]
            collector = subprocess.Popen(command, env=environment, stderr=stderr)
        for kill in range(1, KILLS + 1):
            while (before := stored(cluster.port)) < total * kill // (KILLS + 1):
                assert time.monotonic() < started_at + SECONDS_MAX, f"timed out with {before} lines stored"
                time.sleep(0.05)
            assert before < total, "the collector finished before the last kill"
            cluster.kill(leader())
        while stored(cluster.port) < total and time.monotonic() < started_at + SECONDS_MAX:
            time.sleep(0.2)
        seconds = time.monotonic() - started_at
        collector.terminate()
        collector.wait()
        retries = pathlib.Path(directory, "stderr").read_text().count("Exporting failed. Will retry")

        lost = repeated = 0
        for name in FILES:
            found, expected = read(cluster.port, f'{{log_file_name="{name}.log"}}'), lines(name)
            lost += len(set(expected) - set(found))
            repeated += len(found) - len(set(found))
            if found != expected:
                at = next((at for at, pair in enumerate(zip(found, expected)) if pair[0] != pair[1]), len(found))
                print(f"{name}: {len(found)} lines, first difference at index {at}: {found[at : at + 5]}")
        print(f"{total} lines in {seconds:.0f} s, {cluster.kills} leaders killed, {retries} requests retried, lost: {lost}, duplicated: {repeated}")
        assert lost == repeated == 0


main()
