"""Runs third-party clients in a loop while the leader is killed every five seconds."""

import json
import subprocess
import sys
import time

from clients import Database, node

SECONDS = int(sys.argv[1]) if len(sys.argv) > 1 else 120
PAUSE = 5


def main():
    with Database(11550) as cluster:
        alchemy = subprocess.Popen([sys.executable, "sql/compat/alchemy.py", cluster.url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        clients = {
            "@libsql/client": node("calls.js", cluster.url),
            "Drizzle": node("drizzle.js", cluster.url, f"{cluster.dir.name}/drizzle"),
            "SQLAlchemy": alchemy,
        }
        end = time.time() + SECONDS
        while time.time() < end:
            time.sleep(PAUSE)
            cluster.kill(cluster.leader())
            for name, client in clients.items():
                assert client.poll() is None, f"{name} failed"
        for name, client in clients.items():
            output, _ = client.communicate(timeout=60)
            assert client.returncode == 0, f"{name} failed"
            print(f"{name}: {json.loads(output)}")
        print(f"{cluster.kills} leaders killed, and no request returned a wrong result")


main()
