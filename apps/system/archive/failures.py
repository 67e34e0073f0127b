"""Injects each kind of S3 failure. No write may fail, the lag must be reported, and archiving
must resume automatically.
"""

import json
import os
import signal
import time

from fixtures import Cluster, Load, Scene, encoded, pairs, rfc3339, until

URL = "s3://past/failures"


def is_behind(cluster):
    return cluster.writer().metric("little_raft_archive_lagging_since_timestamp_seconds") > 0


def has_all(scene, cluster):
    got = scene.run("archive", "get", "--prefix", "", "-w", "json", "--archive-url", URL, check=False)
    return got.returncode == 0 and pairs(json.loads(got.stdout)) == cluster.members[0].keys()[0]


def try_fault(scene, cluster, name, begin, end, is_reported=True):
    load, before = Load(cluster, rate=100), cluster.writer().log.read_text()
    begin()
    if is_reported:
        until("the status", lambda: is_behind(cluster))
    warnings = until("a warning", lambda: [line for line in cluster.writer().log.read_text()[len(before) :].splitlines() if "WARN" in line and "archive" in line])
    end()
    load.end()
    assert load.writes and not load.failures, f"{len(load.failures)} writes failed: {load.failures[:3]}"
    until("archiving to resume", lambda: has_all(scene, cluster) and not is_behind(cluster))
    print(f"{name}: {len(load.writes)} writes, none failed\n    {warnings[0].split(': ', 1)[1]}", flush=True)


def overflow_the_log(scene, cluster):
    """Overflows the 128 MiB of log that members retain. Comparing a key with a large value grows
    the log but not the store.
    """
    scene.store.kill()
    until("the status", lambda: is_behind(cluster))
    compare = {"key": encoded(b"none"), "target": "VALUE", "value": encoded(os.urandom(1_000_000))}
    for _ in range(400):
        cluster.members[0].request("kv/txn", {"compare": [compare], "failure": [{"request_put": {"key": encoded(b"k"), "value": encoded(b"v")}}]})


def start_store(scene):
    scene.store.start()
    until("the bucket", scene.make_bucket)


def check_gap(scene, cluster, lost):
    kept = sum(file.stat().st_size for file in cluster.members[0].data.glob("*.wal"))
    assert kept < 400_000_000, f"the log has {kept} bytes"
    assert "GAP" in scene.run("archive", "list", "--archive-url", URL).stdout
    refused = scene.run("snapshot", "restore", URL, "--dry-run", "--at", rfc3339(lost), check=False)
    assert refused.returncode and "has a gap after" in refused.stderr, refused
    print(f"    of 400 MB, the log has kept {kept // 1_000_000}\n    {refused.stderr}", end="", flush=True)


def try_credentials(scene, cluster):
    """Starts the members with wrong credentials, then restarts them with the right ones."""
    for variables, is_right in [({"AWS_SECRET_ACCESS_KEY": "wrong"}, False), ({}, True)]:
        for member in cluster.members:
            member.kill()
            member.start(**variables)
        until("a write", lambda: cluster.members[0].put("credentials", str(is_right)))
        if not is_right:
            until("advice", lambda: is_behind(cluster) and "check that the credentials are set and valid" in cluster.writer().log.read_text())
    until("archiving to resume", lambda: has_all(scene, cluster))
    print("wrong credentials: writes continue, and the log contains a hint")


with Scene() as scene:
    cluster = Cluster(scene, "m", URL, ["--archive-max-lag=200ms"])
    send_signal, during = lambda number: scene.store.process.send_signal(number), []
    try_fault(scene, cluster, "slow", lambda: send_signal(signal.SIGSTOP), lambda: send_signal(signal.SIGCONT))
    assert "GAP" not in scene.run("archive", "list", "--archive-url", URL).stdout
    try_fault(scene, cluster, "long outage", lambda: overflow_the_log(scene, cluster) or during.append(time.time()), lambda: start_store(scene))
    check_gap(scene, cluster, during[0])
    # SeaweedFS makes a bucket read-only when it exceeds its quota.
    read_only = lambda change: scene.shell(f"fs.configure -locationPrefix /buckets/past/ {change} -apply")
    try_fault(scene, cluster, "full", lambda: read_only("-readOnly"), lambda: read_only("-delete"))
    try_fault(scene, cluster, "no bucket", lambda: scene.shell("lock\ns3.bucket.delete -name past\nunlock"), scene.make_bucket, is_reported=False)

    try_credentials(scene, cluster)
    print("ok")
