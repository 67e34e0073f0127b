"""Repeatedly kills the archiving member under load, then checks that many random points in time
restore exactly.
"""

import json
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from fixtures import Cluster, Load, Scene, pairs, rfc3339, until

KILLS, POINTS = map(int, [*sys.argv[1:], *["20", "100"][len(sys.argv) - 1 :]])
URL = "s3://past/kills"
# The allowed skew between the cluster's clock and the host's clock. The two can differ because a
# new leader initializes the cluster's clock from messages that may have been delayed.
CLOCKS_APART = 0.2


def archived(scene, *flags):
    """Returns all keys at a point in time, and their revision."""
    answer = json.loads(scene.run("archive", "get", "--prefix", "", "-w", "json", "--archive-url", URL, *flags).stdout)
    return pairs(answer), answer["header"]["revision"]


def check_point(scene, cluster, writes, point):
    keys, revision = archived(scene, "--at", rfc3339(point))
    least = max((written for _, acknowledged, written in writes if acknowledged < point - CLOCKS_APART), default=1)
    too_high = min((written for sent, _, written in writes if sent > point + CLOCKS_APART), default=revision + 1)
    assert least <= revision < too_high, f"{rfc3339(point)} has revision {revision}; expected {least} to {too_high - 1}"
    assert keys == cluster.members[0].keys(revision)[0], f"the keys at {rfc3339(point)} differ"


def kill_writers(cluster):
    for _ in range(KILLS):
        time.sleep(random.uniform(0.5, 2.5))
        writer = cluster.writer()
        writer.kill()
        writer.start()
        until("the member to respond", writer.keys)


def kill_all(scene, cluster, load):
    """Kills all members at once under load. Returns the age of the oldest acknowledged write
    that is missing from the archive.
    """
    time.sleep(random.uniform(3, 4))
    killed = time.time()
    for member in cluster.members:
        member.process.kill()
    load.is_over = True
    _, newest = archived(scene)
    lost = [acknowledged for _, acknowledged, revision in load.writes if revision > newest]
    for member in cluster.members:
        member.kill()
        member.start()
    load.end()
    for member in cluster.members:
        until("the member to respond", member.keys)
    return killed - min(lost, default=killed)


def restore_twice(scene, point):
    (keys, _), highest = archived(scene, "--at", rfc3339(point)), archived(scene)[1]
    copies = [Cluster(scene, name, URL, restore_flags=["--at", rfc3339(point)]) for name in ["first", "second"]]
    for copy in copies:
        found, revision = copy.members[2].keys()
        assert found == keys and revision > highest, f"timeline {copy.history} starts with the wrong keys or revision ({revision})"
        copy.members[1].put("history", copy.history)
        highest = revision + 1
    for copy in copies:
        until("the write to be archived", lambda: archived(scene, "--from-timeline", copy.history) == copy.members[0].keys())
    print(scene.run("archive", "list", "--archive-url", URL).stdout, end="")


with Scene() as scene:
    cluster = Cluster(scene, "old", URL, ["--archive-snapshot-interval=5s"])
    started_at, load = time.time(), Load(cluster, rate=500)
    kill_writers(cluster)
    ended = time.time()
    lacks = kill_all(scene, cluster, load)
    print(f"{len(load.writes)} writes, {KILLS} kills; after all members were killed, the archive was missing the last {lacks:.2f} s", flush=True)
    assert lacks <= 1
    points = [random.uniform(started_at, ended) for _ in range(POINTS)]
    with ThreadPoolExecutor(2) as threads:
        list(threads.map(lambda point: check_point(scene, cluster, load.writes, point), points))
    print(f"all {POINTS} points in time have the expected keys", flush=True)
    restore_twice(scene, points[0])
    print("ok: one point in time was restored twice, and both clusters continue to archive")
