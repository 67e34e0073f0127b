"""64 clients of the two followers never retry, while the leader is killed or paused: `survivors.py jobs|logs [ROUNDS]`.

No call may fail, and each job or line must be there once, in its client's order."""

import concurrent.futures
import itertools
import json
import signal
import socket
import statistics
import sys
import tempfile
import threading
import time
import urllib.parse
import urllib.request

import greenstalk
from three import serve

PORT = 11620
MEMBERS = [1, 2, 3]
CLIENTS = 64
PAUSE_SECONDS = 0.02
# Longer than the apps' own time limit for a change.
BOUND_SECONDS = 60


class Jobs:
    """A client of `jobs` with a tube of its own."""

    def __init__(self, replica, name):
        self.client = greenstalk.Client(("127.0.0.1", PORT + replica), use=name, watch=name)

    @staticmethod
    def leader(replica):
        with greenstalk.Client(("127.0.0.1", PORT + replica)) as client:
            leader = client.stats()["leader"]
        return None if leader == "none" else int(leader)

    def send(self, text):
        self.client.put(text)

    def stored(self):
        texts = []
        while True:
            try:
                job = self.client.reserve(timeout=0)
            except greenstalk.TimedOutError:
                return texts
            texts.append(job.body)
            self.client.delete(job)

    def close(self):
        self.client.close()


class Logs:
    """A client of `logs` with a stream of its own. It sends RELP without a uuid: `logs` would drop other repeated lines, and hide them."""

    def __init__(self, replica, name):
        self.replica, self.name = replica, name
        self.numbers = itertools.count(1)
        self.socket = socket.create_connection(("127.0.0.1", PORT + replica))
        self.answers = self.socket.makefile("rb")
        self.call("open", "relp_version=0")

    @staticmethod
    def get(replica, path, **parameters):
        url = f"http://127.0.0.1:{PORT + replica}/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url) as answer:
            return answer.read().decode()

    @staticmethod
    def leader(replica):
        return int(Logs.get(replica, "ready").split()[2])

    def call(self, command, data):
        self.socket.sendall(f"{next(self.numbers)} {command} {len(data)} {data}\n".encode())
        answer = self.answers.readline()
        assert b" 200 OK" in answer, f"{self.name}: the answer to {data!r} is {answer!r}"
        _, _, length, text = answer.split(b" ", 3)
        self.answers.read(int(length) + 1 - len(text))

    def send(self, text):
        self.call("syslog", f"<13>1 - host {self.name} - - - {text}")

    def stored(self):
        query = f'{{app="{self.name}"}}'
        answer = self.get(self.replica, "loki/api/v1/query_range", query=query, limit=100_000, direction="forward")
        return [text for stream in json.loads(answer)["data"]["result"] for _, text in stream["values"]]

    def close(self):
        self.answers.close()
        self.socket.close()


class Group:
    def __init__(self, app, directory):
        self.app, self.directory = app, directory
        self.client = {"jobs": Jobs, "logs": Logs}[app]
        self.processes = {replica: self.start(replica) for replica in MEMBERS}

    def start(self, replica):
        return serve(self.app, PORT, self.directory, replica, MEMBERS)

    def leader(self, replicas):
        """Waits until these replicas all name one of themselves as the leader."""
        end = time.monotonic() + BOUND_SECONDS
        while True:
            try:
                named = [self.client.leader(replica) for replica in replicas]
                if len(set(named)) == 1 and named[0] in replicas:
                    return named[0]
            except (OSError, greenstalk.Error) as error:
                named = error
            assert time.monotonic() < end, f"{replicas} have no leader: {named}"
            time.sleep(0.05)

    def begin_fault(self, fault, replica):
        self.processes[replica].send_signal({"killed": signal.SIGKILL, "paused": signal.SIGSTOP}[fault])

    def end_fault(self, fault, replica):
        if fault == "paused":
            self.processes[replica].send_signal(signal.SIGCONT)
        else:
            self.processes[replica].wait()
            self.processes[replica] = self.start(replica)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.wait()


def write(client, started, elected):
    """Sends until a call that began after the election is answered. Returns each text with its seconds. A failed call raises."""
    calls = {}
    started.wait()
    while True:
        is_last, text, begun = elected.is_set(), f"number {len(calls)}", time.monotonic()
        client.send(text)
        calls[text] = time.monotonic() - begun
        if is_last:
            return calls
        time.sleep(PAUSE_SECONDS)


def run_round(group, fault, name):
    """Returns the seconds of each call."""
    leader = group.leader(MEMBERS)
    survivors = [replica for replica in MEMBERS if replica != leader]
    clients = [group.client(survivors[number % 2], f"{name}-{number}") for number in range(CLIENTS)]
    started, elected = threading.Barrier(CLIENTS + 1), threading.Event()
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as threads:
        writing = [threads.submit(write, client, started, elected) for client in clients]
        try:
            started.wait()
            # The clients get out of step meanwhile, so that the fault meets calls at every stage.
            time.sleep(0.2)
            group.begin_fault(fault, leader)
            group.leader(survivors)
        finally:
            elected.set()
        calls = [writer.result() for writer in writing]
        group.end_fault(fault, leader)
        group.leader(MEMBERS)
        for sent, stored in zip(calls, threads.map(group.client.stored, clients)):
            assert stored == list(sent), f"{name}: sent {list(sent)}, stored {stored}"
    for client in clients:
        client.close()
    return [seconds for sent in calls for seconds in sent.values()]


def main(app, rounds="2"):
    socket.setdefaulttimeout(BOUND_SECONDS)
    with tempfile.TemporaryDirectory(prefix=f"{app}-") as directory, Group(app, directory) as group:
        for fault in ["killed", "paused"]:
            each = [run_round(group, fault, f"{fault}-{number}") for number in range(int(rounds))]
            longest = [1000 * max(seconds) for seconds in each]
            print(
                f"{app}, leader {fault} {rounds} times: {sum(map(len, each))} calls, none failed, each stored once; "
                f"the longest took {statistics.median(longest):.0f} ms ({min(longest):.0f} to {max(longest):.0f})"
            )


main(*sys.argv[1:])
