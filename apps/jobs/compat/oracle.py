"""Sends the same random requests to beanstalkd and to a replica. The responses must be equal,
except for times and process details.
"""

import random
import re
import subprocess
import sys
import tempfile

sys.path += ["compat", "jobs/compat"]
from many import connect

TUBES = ["a", "b", "default"]


class Server:
    """A server with three client connections. A fourth connection watches all tubes, because
    beanstalkd drops an unused tube even if it is paused.
    """

    def __init__(self, command, port):
        self.process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
        self.clients = [connect(port) for _ in range(4)]
        # A response guarantees that the server has registered the connection.
        for client in range(3):
            self.send(client, b"list-tube-used\r\n")
        for tube in TUBES:
            self.send(3, f"watch {tube}\r\n".encode())

    def send(self, client, request):
        connection, responses = self.clients[client]
        connection.sendall(request)
        response = responses.readline()
        if found := re.match(rb"(OK|RESERVED \d+|FOUND \d+) (\d+)\r\n", response):
            response += responses.read(int(found[2]) + 2)
        return response

    def stop(self):
        self.process.kill()
        self.process.wait()


def random_request(rng):
    tube = rng.choice(TUBES)
    job = rng.randint(1, 60)
    # No timer may expire during the test, because the two servers run at different speeds.
    delay = rng.choice([0, 0, 0, 1000])
    priority = rng.choice([0, 1, 1023, 1024, 4294967295])
    body = "x" * rng.randint(0, 9)
    return rng.choice(
        [f"put {priority} {delay} 900 {len(body)}\r\n{body}"] * 6
        + ["reserve-with-timeout 0"] * 5
        + [f"delete {job}", f"release {job} {priority} {delay}", f"bury {job} {priority}"] * 2
        + [f"use {tube}", f"watch {tube}", f"ignore {tube}", f"touch {job}", f"reserve-job {job}"]
        + [f"kick {rng.randint(0, 3)}", f"kick-job {job}", f"pause-tube {tube} {rng.choice([0, 1000])}"]
        + [f"peek {job}", "peek-ready", "peek-delayed", "peek-buried"]
        + [f"stats-job {job}", f"stats-tube {tube}", "stats", "list-tubes", "list-tube-used", "list-tubes-watched"]
        + ["", "put", "put 1 1", "put x 0 1 1", "delete x", "use -", "watch " + "a" * 201]
        + ["x" * 300, "reserve 1", "put 0 0 1 70000\r\n" + "x" * 70000]
    )


def comparable(response):
    """Removes values that depend on the time or the process, and sorts lists. That of `cmd-put` is
    removed because only beanstalkd counts rejected jobs.
    """
    lines = response.decode().split("\n")
    different = r"^(cmd-put|age|.*time-left|pid|version|uptime|id|rusage.*|binlog.*|hostname|os|platform): .*"
    if lines[0].startswith("OK"):
        return sorted(re.sub(different, r"\1", line) for line in lines[1:] if not line.startswith("leader: "))
    return lines


def main(seeds):
    for seed in seeds:
        rng = random.Random(seed)
        with tempfile.TemporaryDirectory() as directory:
            ours = ["target/release/little-raft-jobs", "serve", "--data-dir", directory, "--listen", "127.0.0.1:11410"]
            ours = Server([*ours, "--members", "1=127.0.0.1:11411"], 11410)
            theirs = Server(["beanstalkd", "-l", "127.0.0.1", "-p", "11409"], 11409)
            try:
                for number in range(2000):
                    client, text = rng.randrange(3), random_request(rng)
                    request = text.encode() + b"\r\n"
                    responses = [comparable(server.send(client, request)) for server in [theirs, ours]]
                    if responses[0] != responses[1]:
                        sys.exit(f"seed {seed}, request {number}: {text[:60]!r}\nbeanstalkd: {responses[0]}\nours: {responses[1]}")
            finally:
                ours.stop()
                theirs.stop()
        print(f"seed {seed}: all 2,000 responses are equal")


main(range(int(sys.argv[1]), int(sys.argv[2])))
