"""Replaces a replica whose host and disk were lost, and checks that the new replica has all
data.
"""

import shutil
import tempfile

import greenstalk
from replicas import replace, serve, until

PORT = 11600


def connect(replica):
    return until(lambda: greenstalk.Client(("127.0.0.1", PORT + replica)))


def try_reserve(replica):
    try:
        return connect(replica).reserve(timeout=30)
    except greenstalk.Error:
        return None  # A read times out if no leader is elected within five seconds.


def main():
    with tempfile.TemporaryDirectory() as directory:
        replicas = {replica: serve("jobs", PORT, directory, replica, [1, 2, 3]) for replica in [1, 2, 3]}
        connect(1).put("before")
        replicas[3].kill()
        replicas[3].wait()
        shutil.rmtree(f"{directory}/3")

        replicas[4] = replace("jobs", PORT, directory, 3, 4)
        replicas[1].kill()
        assert until(lambda: try_reserve(4), seconds=180).body == "before"
        for replica in replicas.values():
            replica.kill()
            replica.wait()
    print("replica 4 serves the cluster's data")


main()
