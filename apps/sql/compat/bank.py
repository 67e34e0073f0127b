"""Sixteen clients transfer money while leaders are killed. No transfer may be lost or
duplicated.
"""

import json
import time

from clients import Database, execute, node

ACCOUNTS = 10
LEADERS = 20


def main():
    with Database(11540) as cluster:
        execute(cluster.url, "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)")
        execute(cluster.url, "CREATE TABLE transfers (number INTEGER)")
        execute(cluster.url, f"INSERT INTO accounts SELECT value, 1000 FROM json_each('{list(range(1, ACCOUNTS + 1))}')")
        clients = node("bank.js", cluster.url)
        for _ in range(LEADERS):
            time.sleep(1)
            cluster.kill(cluster.leader())
            assert execute(cluster.url, "SELECT sum(balance) FROM accounts") == [(1000 * ACCOUNTS,)]
        cluster.kill_all()
        time.sleep(3)
        output, _ = clients.communicate()
        assert clients.returncode == 0, "a client failed"

        tables = ["SELECT * FROM accounts", "SELECT rowid, number FROM transfers"]
        states = [[execute(f"http://127.0.0.1:{port}", table) for table in tables] for port in cluster.ports()]
        assert states[0] == states[1] == states[2], "the replicas have diverged"
        committed = [number for _, number in states[0][1]]
        acknowledged = json.loads(output)
        lost = set(acknowledged) - set(committed)
        print(f"{len(acknowledged)} transfers, {cluster.kills} kills, lost: {len(lost)}, duplicated: {len(committed) - len(set(committed))}")
        assert not lost and len(committed) == len(set(committed)) and len(acknowledged) > 500


main()
