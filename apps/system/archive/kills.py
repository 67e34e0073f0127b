"""Repeatedly kills the archiving member under load, then checks that many random points in time
restore exactly.
"""

import json
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from fixtures import Cluster, Environment, Load, pairs, rfc3339, until

KILLS = int(sys.argv[1]) if len(sys.argv) > 1 else 20
POINTS = int(sys.argv[2]) if len(sys.argv) > 2 else 100
URL = "s3://past/kills"
# The allowed skew between the cluster's clock and the host's clock. The two can differ because a
# new leader initializes the cluster's clock from messages that may have been delayed.
CLOCK_SKEW_MAX = 0.2


def archived(env, *flags):
    """Returns all keys at a point in time, and their revision."""
    response = json.loads(env.run("archive", "get", "--prefix", "", "-w", "json", "--archive-url", URL, *flags).stdout)
    return pairs(response), response["header"]["revision"]


def check_point(env, cluster, writes, point):
    keys, revision = archived(env, "--at", rfc3339(point))
    least = max((written for _, acknowledged, written in writes if acknowledged < point - CLOCK_SKEW_MAX), default=1)
    too_high = min((written for sent, _, written in writes if sent > point + CLOCK_SKEW_MAX), default=revision + 1)
    assert least <= revision < too_high, f"{rfc3339(point)} has revision {revision}; expected {least} to {too_high - 1}"
    assert keys == cluster.members[0].keys(revision)[0], f"the keys at {rfc3339(point)} differ"


def kill_writers(cluster):
    for _ in range(KILLS):
        time.sleep(random.uniform(0.5, 2.5))
        writer = cluster.writer()
        writer.kill()
        writer.start()
        until("the member to respond", writer.keys)


def kill_all(env, cluster, load):
    """Kills all members at once under load. Returns the age of the oldest acknowledged write
    that is missing from the archive.
    """
    time.sleep(random.uniform(3, 4))
    killed = time.time()
    for member in cluster.members:
        member.process.kill()
    load.is_stopped = True
    _, newest = archived(env)
    lost = [acknowledged for _, acknowledged, revision in load.writes if revision > newest]
    for member in cluster.members:
        member.kill()
        member.start()
    load.stop()
    for member in cluster.members:
        until("the member to respond", member.keys)
    return killed - min(lost, default=killed)


def restore_twice(env, point):
    keys, _ = archived(env, "--at", rfc3339(point))
    _, highest = archived(env)
    copies = [Cluster(env, name, URL, restore_flags=["--at", rfc3339(point)]) for name in ["first", "second"]]
    for copy in copies:
        found, revision = copy.members[2].keys()
        assert found == keys and revision > highest, f"timeline {copy.timeline} starts with the wrong keys or revision ({revision})"
        copy.members[1].put("history", copy.timeline)
        highest = revision + 1
    for copy in copies:
        until("the write to be archived", lambda: archived(env, "--from-timeline", copy.timeline) == copy.members[0].keys())
    print(env.run("archive", "list", "--archive-url", URL).stdout, end="")


with Environment() as env:
    cluster = Cluster(env, "old", URL, ["--archive-snapshot-interval=5s"])
    started_at, load = time.time(), Load(cluster, rate=500)
    kill_writers(cluster)
    ended = time.time()
    missing_seconds = kill_all(env, cluster, load)
    print(f"{len(load.writes)} writes, {KILLS} kills; after all members were killed, the archive was missing the last {missing_seconds:.2f} s", flush=True)
    assert missing_seconds <= 1
    points = [random.uniform(started_at, ended) for _ in range(POINTS)]
    with ThreadPoolExecutor(2) as threads:
        list(threads.map(lambda point: check_point(env, cluster, load.writes, point), points))
    print(f"all {POINTS} points in time have the expected keys", flush=True)
    restore_twice(env, points[0])
    print("ok: one point in time was restored twice, and both clusters continue to archive")
