"""Compares the RELP throughput of three replicas with that of rsyslog when it syncs its file
before acknowledging.
"""

import pathlib
import socket
import subprocess
import sys
import tempfile
import threading
import time

sys.path.append("compat")
from figures import show
from replicas import Cluster

ROUNDS = 5
SECONDS = 3
# The same window size as rsyslog's own RELP client.
WINDOW = 128
CONFIG = """
module(load="imrelp")
input(type="imrelp" port="11480" ruleset="write")
ruleset(name="write" queue.type="Direct") {
  action(type="omfile" file="DIRECTORY/lines" sync="on")
}
"""


def read_line(responses):
    line = responses.readline()
    assert line, "the server has closed the connection"
    return line


def send(port, end, counts):
    """Sends lines until `end`, keeping the window full."""
    client = socket.create_connection(("127.0.0.1", port))
    responses = client.makefile("rb")
    hello = b"relp_version=0\nrelp_software=test\ncommands=syslog"
    client.sendall(b"1 open %d %s\n" % (len(hello), hello))
    while b"commands=" not in read_line(responses):
        pass
    number = acknowledged = 1
    text = b"<13>1 2026-12-21T04:00:00.000000+00:00 one test - - - " + b"x" * 100
    while time.time() < end or acknowledged < number:
        frames = b""
        while number - acknowledged < WINDOW and time.time() < end:
            number += 1
            frames += b"%d syslog %d %s\n" % (number, len(text), text)
        client.sendall(frames)
        while (response := read_line(responses)) == b"\n":
            pass
        assert b"200 OK" in response, response
        acknowledged += 1
    counts.append(acknowledged - 1)


def measure(port, connections):
    begin, counts = time.time(), []
    threads = [threading.Thread(target=send, args=[port, begin + SECONDS, counts]) for _ in range(connections)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return sum(counts) / (time.time() - begin)


def main():
    with tempfile.TemporaryDirectory() as directory, Cluster("logs", 11470) as cluster:
        config = pathlib.Path(directory, "rsyslog.conf")
        config.write_text(CONFIG.replace("DIRECTORY", directory))
        rsyslog = subprocess.Popen(["rsyslogd", "-n", "-f", config, "-i", f"{directory}/pid"])
        time.sleep(2)
        for connections in [1, 4]:
            rounds = [(measure(cluster.port, connections), measure(11480, connections)) for _ in range(ROUNDS)]
            show(f"{connections} connections", "logs", "rsyslog", rounds)
        rsyslog.terminate()
        rsyslog.wait()


main()
