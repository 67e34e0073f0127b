"""Under load, the member that archives is killed again and again. Then each of many random moments must come back exactly."""

import json
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from programs import Cluster, Load, Scene, encoded, pairs, spelled, until

KILLS, MOMENTS = map(int, [*sys.argv[1:], *["20", "100"][len(sys.argv) - 1 :]])
URL = "s3://past/kills"
# The group's clock follows the machine's, and a new leader takes it over from messages that were on their way for some time.
CLOCKS_APART = 0.2


def archived(scene, *moment):
    """Returns all keys at a moment, and their revision."""
    answer = json.loads(scene.run("archive", "get", "--prefix", "", "-w", "json", "--archive-url", URL, *moment).stdout)
    return pairs(answer), answer["header"]["revision"]


def check_moment(scene, cluster, writes, moment):
    keys, revision = archived(scene, "--at", spelled(moment))
    least = max((it for _, acknowledged, it in writes if acknowledged < moment - CLOCKS_APART), default=1)
    too_high = min((it for sent, _, it in writes if sent > moment + CLOCKS_APART), default=revision + 1)
    assert least <= revision < too_high, f"{spelled(moment)} has revision {revision}, and not one from {least} to {too_high - 1}"
    assert keys == cluster.members[0].keys(revision)[0], f"the keys at {spelled(moment)} differ"


def kill_writers(cluster):
    for _ in range(KILLS):
        time.sleep(random.uniform(0.5, 2.5))
        writer = cluster.writer()
        writer.kill()
        writer.start()
        until("it to answer", writer.keys)


def kill_all(scene, cluster, load):
    """Kills all members at once while the load goes on. Returns the age of the oldest acknowledged write that the archive lacks."""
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
        until("it to answer", member.keys)
    return killed - min(lost, default=killed)


def restore_twice(scene, moment):
    (keys, _), highest = archived(scene, "--at", spelled(moment)), archived(scene)[1]
    twins = [Cluster(scene, name, URL, moment=["--at", spelled(moment)]) for name in ["first", "second"]]
    for twin in twins:
        found, revision = twin.members[2].keys()
        assert found == keys and revision > highest, f"history {twin.history} begins with other keys, or with revision {revision}"
        twin.members[1].call("kv/put", {"key": encoded(b"history"), "value": encoded(twin.history.encode())})
        highest = revision + 1
    for twin in twins:
        until("its write", lambda: archived(scene, "--from-history", twin.history) == twin.members[0].keys())
    print(scene.run("archive", "list", "--archive-url", URL).stdout, end="")


with Scene() as scene:
    cluster = Cluster(scene, "old", URL, ["--archive-snapshot-interval=5s"])
    begun, load = time.time(), Load(cluster, rate=500)
    kill_writers(cluster)
    ended = time.time()
    lacks = kill_all(scene, cluster, load)
    print(f"{len(load.writes)} writes, {KILLS} kills; after the death of all members, the archive lacked the last {lacks:.2f} s", flush=True)
    assert lacks <= 1
    moments = [random.uniform(begun, ended) for _ in range(MOMENTS)]
    with ThreadPoolExecutor(2) as threads:
        list(threads.map(lambda it: check_moment(scene, cluster, load.writes, it), moments))
    print(f"each of {MOMENTS} moments has exactly its keys", flush=True)
    restore_twice(scene, moments[0])
    print("ok: one moment was restored twice, and both clusters archive on")
