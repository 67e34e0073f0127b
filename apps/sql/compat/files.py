"""Uploads a plain SQLite file to three replicas, applies large transactions, and checks the
downloaded files.
"""

import pathlib
import sqlite3
import urllib.request

from clients import Database, execute

ROWS = 20_000


def make(path):
    """Creates a file of about 40 MB whose page size differs from the replicas'."""
    file = sqlite3.connect(path)
    file.executescript("PRAGMA page_size = 1024; CREATE TABLE t (id INTEGER PRIMARY KEY, x TEXT, y BLOB); CREATE INDEX i ON t (x)")
    file.executemany("INSERT INTO t (x, y) VALUES (?, ?)", ((f"row {row}", bytes([row % 251]) * 2000) for row in range(ROWS)))
    file.commit()
    return file


def dump(file):
    return file.execute("SELECT * FROM t ORDER BY id").fetchall()


def main():
    with Database(11570) as cluster:
        path = pathlib.Path(cluster.dir.name, "file.sqlite")
        execute(cluster.url, "CREATE TABLE before (x)")
        before = make(path)
        url = f"http://127.0.0.1:{cluster.port + 1}/file"
        urllib.request.urlopen(urllib.request.Request(url, path.read_bytes(), method="PUT"), timeout=60)
        assert execute(cluster.url, "SELECT name FROM sqlite_schema ORDER BY name") == [("i",), ("t",)]

        # Each statement runs as one transaction that changes nearly all pages.
        for change in ["UPDATE t SET y = zeroblob(1900), x = x || '!'", "DELETE FROM t WHERE id % 5 = 0"]:
            before.execute(change)
            execute(cluster.url, change)
        before.commit()
        for port in cluster.ports():
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/file", timeout=60) as response:
                path.write_bytes(response.read())
            after = sqlite3.connect(path)
            assert dump(after) == dump(before), f"the file from port {port} has different rows"
            assert after.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        print(f"{ROWS} rows were uploaded, modified and downloaded")


main()
