"""Damages the database of one replica. It must get the file from the others, and keep its log."""

import pathlib
import signal
import sys
import tempfile
import time

from clients import ask

sys.path.append("compat")
from three import serve

PORT, MEMBERS, TEXT = 11640, [1, 2, 3], "a text that is found in the files"


def flip_bits(files):
    for file in files:
        file.write_bytes(file.read_bytes().replace(TEXT.encode(), TEXT.capitalize().encode()))


def remove(files):
    for file in files:
        file.unlink()


def main():
    with tempfile.TemporaryDirectory(prefix="sql-") as directory:
        replicas = {replica: serve("sql", PORT, directory, replica, MEMBERS) for replica in MEMBERS}
        url = lambda replica: f"http://127.0.0.1:{PORT + replica}"
        ask(url(1), "CREATE TABLE IF NOT EXISTS texts (text PRIMARY KEY)")
        ask(url(1), f"INSERT OR IGNORE INTO texts VALUES ('{TEXT}')")
        for replica, damage in [(2, flip_bits), (3, remove)]:
            data = pathlib.Path(directory, str(replica))
            assert ask(url(replica), "SELECT text FROM texts") == [(TEXT,)]
            while not data.with_suffix(".member").exists():
                time.sleep(0.1)
            replicas[replica].send_signal(signal.SIGTERM)
            assert replicas[replica].wait() == 0
            damage(list(data.glob("database.sqlite*")))
            replicas[replica] = serve("sql", PORT, directory, replica, MEMBERS)
            while b"damaged/" not in (data / "members").read_bytes():
                assert replicas[replica].poll() is None, f"replica {replica} has not healed"
                time.sleep(0.1)
            assert ask(url(replica), "SELECT text FROM texts") == [(TEXT,)]
        for process in replicas.values():
            process.kill()
            process.wait()
    print("a changed and a removed database were healed")


main()
