"""Measures the cost of archiving at 1,000 writes/s, and then at maximum throughput.

The cluster without an archive runs for a minute before and after the one with an archive,
because two cores cannot run both at once.
"""

import re
import statistics
import subprocess
import sys
import time

from fixtures import Cluster, Load, Scene

MINUTES = float(sys.argv[1]) if len(sys.argv) > 1 else 10
URL, RATE, ROUNDS = "s3://past/cost", 1_000, 3


def size(scene):
    return float(re.search(r"([\d.]+) MB", scene.run("archive", "list", "--archive-url", URL).stdout)[1])


def keep_pace(name, cluster, minutes):
    """Runs the workload, prints a table row and returns the number of writes."""
    busy = lambda: sum(member.cpu_seconds() for member in cluster.members)
    before, load = busy(), Load(cluster, RATE, clients=16)
    time.sleep(60 * minutes)
    load.end()
    assert not load.failures, load.failures[:3]
    count, times = len(load.writes), statistics.quantiles((1000 * (ended - sent) for sent, ended, _ in load.writes), n=100)
    print(f"| {name} | {count / 60 / minutes:.0f} | {times[49]:.1f} ms | {times[98]:.1f} ms | {1e6 * (busy() - before) / count:.0f} µs |", flush=True)
    return count


def greatest_rate(cluster):
    endpoints = ",".join(member.endpoint for member in cluster.members)
    check = subprocess.run(["etcdctl", "--endpoints", endpoints, "check", "perf", "--load=xl"], capture_output=True, text=True)
    return int(re.search(r"(\d+) writes/s", check.stdout)[1])


with Scene() as scene:
    plain, archived = Cluster(scene, "plain"), Cluster(scene, "archived", URL)
    print("| | writes/s | median | p99 | CPU time per write (all members) |\n|---|---|---|---|---|")
    keep_pace("without an archive, before", plain, 1)
    count = keep_pace("with an encrypted archive", archived, MINUTES)
    keep_pace("without an archive, after", plain, 1)
    print(f"archive size: {size(scene):.1f} MB, {size(scene) * 1e6 / count:.0f} bytes per write", flush=True)
    assert count > 0.9 * RATE * 60 * MINUTES
    rounds = [(greatest_rate(plain), greatest_rate(archived)) for _ in range(ROUNDS)]
    ratios = sorted(with_it / without for without, with_it in rounds)
    rates = [statistics.median(column) for column in zip(*rounds)]
    print(f"maximum throughput: {rates[0]} and {rates[1]} writes/s; ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f}-{ratios[-1]:.2f})")
