"""Corrupts the files of each replica in turn. The replica must fetch them from the others while
its other databases stay available.
"""

import pathlib
import signal
import sys
import tempfile

from clients import Connection, Unavailable, figures, leader_among, start_load, until

sys.path.append("compat")
from three import serve

PORT, MEMBERS, TEXT = 11640, [1, 2, 3], "a text that is found in the files"
STALE = {"x-little-raft-reads": "stale"}


class Group:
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


def own_text(replica, name):
    """Returns the text from a stale read on one replica, or the error message."""
    connection = Connection(PORT + replica)
    connection.headers = STALE
    try:
        return connection.execute(name, "SELECT text FROM texts")[0][0][0]
    except (AssertionError, Unavailable) as error:
        return str(error)


def heals_beside_writers(group, damage, pattern):
    leader = group.leader()
    replica = leader % 3 + 1
    writers = start_load(PORT + leader, "INSERT INTO events VALUES (?)", ["ada", "bob"], clients=4, seconds=3)
    # Create and delete a database to force a sync. Without the sync, the replica would repair the
    # files by replaying its own log.
    Connection(PORT + replica).manage("gone/create")
    Connection(PORT + replica).send("DELETE", "/v1/namespaces/gone")
    Connection(PORT + replica).send("GET", "/file")
    group.stop(replica)
    (before,) = group.files(replica, "databases/ada.*.sqlite")
    damage(group.files(replica, pattern))
    group.start(replica)
    until(lambda: own_text(replica, "ada") == TEXT)
    until(lambda: damage is remove or not before.exists())
    figures(writers)
    for name in ["ada", "bob"]:
        assert len({Connection(PORT + member).send("GET", f"/dev/{name}/file") for member in MEMBERS}) == 1, f"the files of {name} differ"


def says_so_until_a_copy_is_back(group):
    for replica in MEMBERS:
        group.stop(replica)
    for replica in [1, 2]:
        flip_bits(group.files(replica, "databases/ada.*"))
        group.start(replica)
    leader = group.leader()
    until(lambda: "DATABASE_CORRUPT" in own_text(leader, "ada"))
    assert Connection(PORT + leader).metric("sql_database_corrupt") == 1
    Connection(PORT + leader).execute("bob", "INSERT INTO events VALUES (0)")
    group.start(3)
    until(lambda: all(own_text(replica, "ada") == TEXT for replica in MEMBERS))


def main():
    with tempfile.TemporaryDirectory(prefix="sql-") as directory:
        group = Group(directory)
        try:
            connection = Connection(PORT + group.leader())
            for name in ["ada", "bob"]:
                connection.manage(f"{name}/create")
                connection.execute(name, "CREATE TABLE events (x)", "CREATE TABLE texts (text)", f"INSERT INTO texts VALUES ('{TEXT}')")
            for damage, pattern in [(flip_bits, "databases/ada.*"), (remove, "databases/*"), (remove, "catalog")]:
                heals_beside_writers(group, damage, pattern)
            says_so_until_a_copy_is_back(group)
        finally:
            for process in group.replicas.values():
                process.kill()
                process.wait()
    print("corrupt and deleted files were repaired, and a corrupt database did not affect the others")


main()
