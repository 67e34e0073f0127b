"""Sixteen clients transfer money while leaders are killed. No transfer may be lost or
duplicated.
"""

import json
import time

from clients import Database, execute, node

ACCOUNTS = 10
LEADERS = 20


def main():
    with Database(11540) as three:
        execute(three.url, "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)")
        execute(three.url, "CREATE TABLE transfers (number INTEGER)")
        execute(three.url, f"INSERT INTO accounts SELECT value, 1000 FROM json_each('{list(range(1, ACCOUNTS + 1))}')")
        clients = node("bank.js", three.url)
        for _ in range(LEADERS):
            time.sleep(1)
            three.kill(three.leader())
            assert execute(three.url, "SELECT sum(balance) FROM accounts") == [(1000 * ACCOUNTS,)]
        three.kill_all()
        time.sleep(3)
        output, _ = clients.communicate()
        assert clients.returncode == 0, "a client failed"

        tables = ["SELECT * FROM accounts", "SELECT rowid, number FROM transfers"]
        states = [[execute(f"http://127.0.0.1:{port}", table) for table in tables] for port in three.ports()]
        assert states[0] == states[1] == states[2], "the replicas have diverged"
        made = [number for _, number in states[0][1]]
        acknowledged = json.loads(output)
        lost = set(acknowledged) - set(made)
        print(f"{len(acknowledged)} transfers, {three.kills} kills, lost: {len(lost)}, duplicated: {len(made) - len(set(made))}")
        assert not lost and len(made) == len(set(made)) and len(acknowledged) > 500


main()
