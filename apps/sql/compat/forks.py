"""Writes to 100 databases and forks them while leaders are killed. A write may fail only if it had no
effect, and no other request may fail. Usage: forks.py [KILLS]

Clients use only followers, because a request to a killed replica is lost with its connection.
"""

import collections
import itertools
import os
import random
import signal
import sys
import threading
import time

from clients import Connection, Database, Unavailable, leader_among

sys.path.append("compat")
from replicas import until

KILLS = int(sys.argv[1]) if len(sys.argv) > 1 else 20
NAMES = [f"customer-{number}" for number in range(100)]
WRITERS = 16


class Clients:
    def __init__(self, ports):
        self.ports, self.calls = ports, collections.Counter()
        self.changed = threading.Condition()
        self.rows = {name: {} for name in NAMES}
        self.forks, self.numbers, self.should_stop = {}, itertools.count(), False
        self.longest = 0
        tasks = [self.write] * WRITERS + [self.fork]
        self.threads = [threading.Thread(target=self.repeat, args=[work], daemon=True) for work in tasks]

    def avoid(self, port, ports):
        """Stops using `port`, and waits for its in-flight requests."""
        with self.changed:
            self.ports = [other for other in ports if other != port]
            self.changed.wait_for(lambda: self.calls[port] == 0)

    def repeat(self, work):
        while not self.should_stop:
            with self.changed:
                port = random.choice(self.ports)
                self.calls[port] += 1
            try:
                started_at, connection = time.monotonic(), Connection(port)
                work(connection, random.choice(NAMES))
                connection.http.close()
                self.longest = max(self.longest, time.monotonic() - started_at)
            finally:
                with self.changed:
                    self.calls[port] -= 1
                    self.changed.notify_all()

    def write(self, connection, name):
        """Inserts rows with random IDs, so that no constraint hides a duplicate. The returned ID
        must belong to the attempt that was committed.
        """
        numbers = [next(self.numbers) for _ in range(random.choice([1, 2]))]
        inserts = [f"INSERT INTO t VALUES (abs(random()), {number}) RETURNING id" for number in numbers]
        try:
            responses = connection.execute(name, *inserts) if len(inserts) == 1 else connection.execute(name, "BEGIN", *inserts, "COMMIT")[1:-1]
        except Unavailable as error:
            # `check` verifies that these rows do not exist.
            assert "LEADER_FAILED" in str(error), error
            return
        self.rows[name].update({str(number): rows[0][0] for number, rows in zip(numbers, responses)})

    def fork(self, connection, name):
        fork, before = f"fork-{next(self.numbers)}", dict(self.rows[name])
        connection.manage(f"{name}/fork/{fork}")
        self.forks[fork] = (name, before, next(self.numbers))
        if random.random() < 0.5:
            gone = random.choice(list(self.forks))
            connection.send("DELETE", f"/v1/namespaces/{gone}")
            del self.forks[gone]
        time.sleep(0.05)


def rows_of(connection, name):
    rows = connection.execute(name, "SELECT number, id FROM t")[0]
    assert len(dict(rows)) == len(rows), f"{name} has a duplicate row"
    return dict(rows)


def check(cluster, clients):
    connections = [Connection(port) for port in cluster.ports()]
    for name in NAMES:
        assert rows_of(connections[0], name) == clients.rows[name], f"the rows of {name} differ from the acknowledged ones"
    for fork, (name, before, first_later) in clients.forks.items():
        rows = rows_of(connections[0], fork)
        assert before.items() <= rows.items() <= clients.rows[name].items(), f"{fork} has missing or unexpected rows"
        assert all(int(number) < first_later for number in rows), f"{fork} has rows that were written after the fork"
    assert connections[0].metric("sql_databases") == 1 + len(NAMES) + len(clients.forks)
    for name in [*NAMES, *clients.forks]:
        assert len({replica.send("GET", f"/dev/{name}/file") for replica in connections}) == 1, f"the files of {name} differ"


def main():
    with Database(11680) as cluster:
        ports = cluster.ports()
        connection = Connection(leader_among(ports))
        for name in NAMES:
            connection.manage(f"{name}/create")
            connection.execute(name, "CREATE TABLE t (id INTEGER PRIMARY KEY, number)")
        clients = Clients(ports)
        for thread in clients.threads:
            thread.start()
        for kill in range(KILLS):
            leader = leader_among(ports)
            replica = ports.index(leader) + 1
            clients.avoid(leader, ports)
            time.sleep(random.uniform(0.2, 0.6))
            if kill % 4 == 3:
                # Suspend this leader with SIGSTOP before killing it, so that its connections stay
                # open during the failover.
                os.kill(cluster.processes[replica], signal.SIGSTOP)
                leader_among(clients.ports)
            cluster.kill(replica)
            until(lambda: Connection(leader).send("GET", "/file"))
            assert all(thread.is_alive() for thread in clients.threads), "a request failed"
        clients.should_stop = True
        for thread in clients.threads:
            thread.join()
        check(cluster, clients)
        count = sum(map(len, clients.rows.values()))
        print(f"{KILLS} leaders killed: {count} rows and {len(clients.forks)} forks are correct on all replicas, and no outcome was unknown")
        print(f"maximum latency: {clients.longest:.2f} s")


main()
