"""Injects each kind of S3 failure. No write may fail, the lag must be reported, and archiving
must resume automatically.
"""

import json
import os
import signal
import time

from fixtures import Cluster, Environment, Load, encoded, pairs, rfc3339, until

URL = "s3://past/failures"


def is_lagging(cluster):
    return cluster.writer().metric("little_raft_archive_lagging_since_timestamp_seconds") > 0


def is_complete(env, cluster):
    got = env.run("archive", "get", "--prefix", "", "-w", "json", "--archive-url", URL, check=False)
    return got.returncode == 0 and pairs(json.loads(got.stdout)) == cluster.members[0].keys()[0]


def check_fault(env, cluster, name, begin, end, is_reported=True):
    load, before = Load(cluster, rate=100), cluster.writer().log.read_text()
    begin()
    if is_reported:
        until("the status", lambda: is_lagging(cluster))
    warnings = until("a warning", lambda: [line for line in cluster.writer().log.read_text()[len(before) :].splitlines() if "WARN" in line and "archive" in line])
    end()
    load.stop()
    assert load.writes and not load.failures, f"{len(load.failures)} writes failed: {load.failures[:3]}"
    until("archiving to resume", lambda: is_complete(env, cluster) and not is_lagging(cluster))
    print(f"{name}: {len(load.writes)} writes, none failed\n    {warnings[0].split(': ', 1)[1]}", flush=True)


def overflow_log(env, cluster):
    """Overflows the 128 MiB of log that members retain. Comparing a key with a large value grows
    the log but not the store.
    """
    env.store.kill()
    until("the status", lambda: is_lagging(cluster))
    compare = {"key": encoded(b"none"), "target": "VALUE", "value": encoded(os.urandom(1_000_000))}
    for _ in range(400):
        cluster.members[0].request("kv/txn", {"compare": [compare], "failure": [{"request_put": {"key": encoded(b"k"), "value": encoded(b"v")}}]})


def start_store(env):
    env.store.start()
    until("the bucket", env.make_bucket)


def check_gap(env, cluster, lost):
    kept = sum(file.stat().st_size for file in cluster.members[0].data.glob("*.wal"))
    assert kept < 400_000_000, f"the log has {kept} bytes"
    assert "GAP" in env.run("archive", "list", "--archive-url", URL).stdout
    restore = env.run("snapshot", "restore", URL, "--dry-run", "--at", rfc3339(lost), check=False)
    assert restore.returncode and "has a gap after" in restore.stderr, restore
    print(f"    of 400 MB, the log has kept {kept // 1_000_000}\n    {restore.stderr}", end="", flush=True)


def check_wrong_credentials(env, cluster):
    """Starts the members with wrong credentials, then restarts them with the right ones."""
    for variables, is_right in [({"AWS_SECRET_ACCESS_KEY": "wrong"}, False), ({}, True)]:
        for member in cluster.members:
            member.kill()
            member.start(**variables)
        until("a write", lambda: cluster.members[0].put("credentials", str(is_right)))
        if not is_right:
            until("advice", lambda: is_lagging(cluster) and "check that the credentials are set and valid" in cluster.writer().log.read_text())
    until("archiving to resume", lambda: is_complete(env, cluster))
    print("wrong credentials: writes continue, and the log contains a hint")


with Environment() as env:
    cluster = Cluster(env, "m", URL, ["--archive-max-lag=200ms"])
    send_signal, during = lambda number: env.store.process.send_signal(number), []
    check_fault(env, cluster, "slow", lambda: send_signal(signal.SIGSTOP), lambda: send_signal(signal.SIGCONT))
    assert "GAP" not in env.run("archive", "list", "--archive-url", URL).stdout
    check_fault(env, cluster, "long outage", lambda: overflow_log(env, cluster) or during.append(time.time()), lambda: start_store(env))
    check_gap(env, cluster, during[0])
    # SeaweedFS makes a bucket read-only when it exceeds its quota.
    read_only = lambda change: env.shell(f"fs.configure -locationPrefix /buckets/past/ {change} -apply")
    check_fault(env, cluster, "full", lambda: read_only("-readOnly"), lambda: read_only("-delete"))
    check_fault(env, cluster, "no bucket", lambda: env.shell("lock\ns3.bucket.delete -name past\nunlock"), env.make_bucket, is_reported=False)

    check_wrong_credentials(env, cluster)
    print("ok")
