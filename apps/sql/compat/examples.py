"""Runs the database-per-customer examples against a follower, which forwards their requests."""

import pathlib
import secrets
import subprocess
import sys
import tempfile

from clients import Connection, node

sys.path.append("compat")
from replicas import serve, until

PORT, MEMBERS, TOKEN = 11700, [1, 2, 3], secrets.token_urlsafe()


def main():
    with tempfile.TemporaryDirectory(prefix="sql-") as directory:
        token_file = pathlib.Path(directory, "token")
        token_file.write_text(TOKEN)
        replicas = [serve("sql", PORT, directory, replica, MEMBERS, "--token-file", token_file) for replica in MEMBERS]
        try:
            follows = lambda connection: connection.metric("little_raft_has_leader") and not connection.metric("little_raft_is_leader")
            port = until(lambda: next((PORT + member for member in MEMBERS if follows(Connection(PORT + member, TOKEN))), None))
            drizzle = node("customers.js", f"http://127.0.0.1:{port}", TOKEN)
            print(drizzle.communicate(timeout=60)[0], end="")
            assert drizzle.returncode == 0
            subprocess.run([sys.executable, "sql/compat/customers.py", f"127.0.0.1:{port}", TOKEN], check=True, timeout=60)
        finally:
            for process in replicas:
                process.kill()
                process.wait()


main()
