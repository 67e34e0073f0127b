"""Corrupts the files of each replica in turn. The replica must fetch them from the others while
its other databases stay available.
"""

import pathlib
import signal
import sys
import tempfile

from clients import Connection, Unavailable, figures, leader_among, start_load

sys.path.append("compat")
from replicas import serve, until

PORT, MEMBERS, TEXT = 11640, [1, 2, 3], "a text that is found in the files"
STALE = {"x-little-raft-reads": "stale"}


class Cluster:
    def __init__(self, directory):
        self.directory, self.replicas = directory, {}
        for replica in MEMBERS:
            self.start(replica)

    def start(self, replica):
        self.replicas[replica] = serve("sql", PORT, self.directory, replica, MEMBERS)

    def stop(self, replica):
        until(pathlib.Path(self.directory, f"{replica}.member").exists)
        self.replicas[replica].send_signal(signal.SIGTERM)
        assert self.replicas[replica].wait() == 0

    def files(self, replica, pattern):
        files = list(pathlib.Path(self.directory, str(replica), "state").glob(pattern))
        assert files, pattern
        return files

    def leader(self):
        return leader_among([PORT + replica for replica in MEMBERS]) - PORT


def flip_bits(files):
    for file in files:
        file.write_bytes(file.read_bytes().replace(TEXT.encode(), TEXT.capitalize().encode()))


def remove(files):
    for file in files:
        file.unlink()


def local_text(replica, name):
    """Returns the text from a stale read on one replica, or the error message."""
    connection = Connection(PORT + replica)
    connection.headers = STALE
    try:
        return connection.execute(name, "SELECT text FROM texts")[0][0][0]
    except (AssertionError, Unavailable) as error:
        return str(error)


def check_repair_during_writes(cluster, damage, pattern):
    leader = cluster.leader()
    replica = leader % 3 + 1
    writers = start_load(PORT + leader, "INSERT INTO events VALUES (?)", ["ada", "bob"], clients=4, seconds=3)
    # Create and delete a database to force a sync. Without the sync, the replica would repair the
    # files by replaying its own log.
    Connection(PORT + replica).manage("gone/create")
    Connection(PORT + replica).send("DELETE", "/v1/namespaces/gone")
    Connection(PORT + replica).send("GET", "/file")
    cluster.stop(replica)
    (before,) = cluster.files(replica, "databases/ada.*.sqlite")
    damage(cluster.files(replica, pattern))
    cluster.start(replica)
    until(lambda: local_text(replica, "ada") == TEXT)
    until(lambda: damage is remove or not before.exists())
    figures(writers)
    for name in ["ada", "bob"]:
        assert len({Connection(PORT + member).send("GET", f"/dev/{name}/file") for member in MEMBERS}) == 1, f"the files of {name} differ"


def check_error_until_a_copy_is_available(cluster):
    for replica in MEMBERS:
        cluster.stop(replica)
    for replica in [1, 2]:
        flip_bits(cluster.files(replica, "databases/ada.*"))
        cluster.start(replica)
    leader = cluster.leader()
    until(lambda: "DATABASE_CORRUPT" in local_text(leader, "ada"))
    assert Connection(PORT + leader).metric("sql_database_corrupt") == 1
    Connection(PORT + leader).execute("bob", "INSERT INTO events VALUES (0)")
    cluster.start(3)
    until(lambda: all(local_text(replica, "ada") == TEXT for replica in MEMBERS))


def main():
    with tempfile.TemporaryDirectory(prefix="sql-") as directory:
        cluster = Cluster(directory)
        try:
            connection = Connection(PORT + cluster.leader())
            for name in ["ada", "bob"]:
                connection.manage(f"{name}/create")
                connection.execute(name, "CREATE TABLE events (x)", "CREATE TABLE texts (text)", f"INSERT INTO texts VALUES ('{TEXT}')")
            for damage, pattern in [(flip_bits, "databases/ada.*"), (remove, "databases/*"), (remove, "catalog")]:
                check_repair_during_writes(cluster, damage, pattern)
            check_error_until_a_copy_is_available(cluster)
        finally:
            for process in cluster.replicas.values():
                process.kill()
                process.wait()
    print("corrupt and deleted files were repaired, and a corrupt database did not affect the others")


main()
