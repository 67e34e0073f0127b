"""Three sources log 100,000 lines while replicas are killed and rsyslog is restarted. Each
source's lines must be stored exactly once and in order.
"""

import json
import logging
import pathlib
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

import logging_loki
import requests
from requests.adapters import HTTPAdapter
from urllib3.util import Retry

sys.path.append("compat")
from replicas import Cluster

HERE = pathlib.Path(__file__).parent
LINES = {"rsyslog": 50_000, "pino": 45_000, "python": 5_000}
# A timeout in seconds that only detects a hang.
TIMEOUT = 300


def get(port, path, **parameters):
    """Retries a GET request until the replica responds."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            url = f"http://127.0.0.1:{port}/{path}?{urllib.parse.urlencode(parameters)}"
            with urllib.request.urlopen(url, timeout=30) as response:
                return response.read().decode()
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def leader(cluster):
    return int(get(cluster.port, "ready").split()[2])


class Rsyslog:
    """An rsyslogd process with a private socket."""

    def __init__(self, directory, port):
        config = (HERE / "rsyslog.conf").read_text()
        self.config = pathlib.Path(directory, "rsyslog.conf")
        self.config.write_text(config.replace("DIRECTORY", directory).replace("PORT", str(port)))
        self.directory = directory
        self.start()

    def start(self):
        pid = f"{self.directory}/pid"
        self.process = subprocess.Popen(["rsyslogd", "-n", "-f", self.config, "-i", pid])
        while not pathlib.Path(self.directory, "socket").exists():
            assert self.process.poll() is None, "rsyslogd has exited"
            time.sleep(0.05)

    def restart(self):
        self.process.terminate()
        self.process.wait()
        self.start()


def log_with_logger(rsyslog, port, fault_lock, count):
    """Sends the lines to rsyslog in five batches, and restarts it after the third. Its replica
    must be up during the restart, because rsyslog loses lines that are still unacknowledged.
    """
    part = count // 5
    for first in range(0, count, part):
        lines = "".join(f"line {number}\n" for number in range(first, first + part))
        command = ["logger", "--socket", f"{rsyslog.directory}/socket", "--tag", "rsyslog", "--socket-errors=on"]
        subprocess.run(command, input=lines, text=True, check=True)
        time.sleep(3)
        if first == 2 * part:
            with fault_lock:
                deadline = time.monotonic() + TIMEOUT
                while len(read(port, '{app="rsyslog"}')) < first + part:
                    assert time.monotonic() < deadline, "timed out waiting for the lines of rsyslog"
                    time.sleep(0.5)
                rsyslog.restart()


class Session(requests.Session):
    """A session that retries requests, which python-logging-loki does not do."""

    def __init__(self):
        super().__init__()
        retry = Retry(total=100, backoff_factor=0.1, backoff_max=1, status_forcelist=[503], allowed_methods=["POST"])
        self.mount("http://", HTTPAdapter(max_retries=retry))


def log_with_python(port, count):
    logging_loki.emitter.LokiEmitter.session_class = Session
    url = f"http://127.0.0.1:{port}/loki/api/v1/push"
    handler = logging_loki.LokiHandler(url=url, tags={"source": "python"}, version="1")
    logger = logging.getLogger("test")
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    for number in range(count):
        logger.info("line %d", number)


def read(port, query):
    """Returns all lines that match a query, in commit order."""
    response = get(port, "loki/api/v1/query_range", query=query, limit=100_000, direction="forward")
    streams = json.loads(response)["data"]["result"]
    assert len(streams) <= 1, [stream["stream"] for stream in streams]
    return [text for stream in streams for _, text in stream["values"]]


def main():
    logging.getLogger("urllib3").setLevel(logging.ERROR)
    with tempfile.TemporaryDirectory() as directory, Cluster("logs", 11440) as cluster:
        leader(cluster)
        rsyslog, fault_lock = Rsyslog(directory, cluster.port), threading.Lock()
        node = ["node", HERE / "pino.js", str(cluster.ports()[1]), str(LINES["pino"])]
        sources = [
            threading.Thread(target=log_with_logger, args=[rsyslog, cluster.port, fault_lock, LINES["rsyslog"]]),
            threading.Thread(target=subprocess.run, args=[node], kwargs={"check": True}),
            threading.Thread(target=log_with_python, args=[cluster.ports()[2], LINES["python"]]),
        ]
        for source in sources:
            source.start()
        for _ in range(5):
            time.sleep(1)
            with fault_lock:
                cluster.kill(leader(cluster))
        with fault_lock:
            cluster.kill_all()
        for source in sources:
            source.join()

        queries = {"rsyslog": '{app="rsyslog"}', "pino": '{source="pino"}', "python": '{source="python"}'}
        lost = repeated = different = 0
        for source, query in queries.items():
            expected = [f"line {number}" for number in range(LINES[source])]
            end = time.monotonic() + 60
            while len(lines := read(cluster.port, query)) < len(expected) and time.monotonic() < end:
                time.sleep(0.5)
            lost += len(set(expected) - set(lines))
            repeated += len(lines) - len(set(lines))
            if lines != expected:
                different += 1
                at = next((at for at, pair in enumerate(zip(lines, expected)) if pair[0] != pair[1]), len(lines))
                print(f"{source}: {len(lines)} lines, first difference at index {at}: {lines[at : at + 5]}")
            for port in cluster.ports()[1:]:
                assert read(port, query) == lines, f"port {port} returns a different order"
        rsyslog.process.terminate()
        rsyslog.process.wait()
        total = sum(LINES.values())
        print(f"{total} lines, {cluster.kills} kills and a restart of rsyslog, lost: {lost}, duplicated: {repeated}")
        assert lost == repeated == different == 0


main()
