"""Measures the cost of archiving at 1,000 writes/s, and then at maximum throughput.

The cluster without an archive runs for a minute before and after the one with an archive,
because two cores cannot run both at once.
"""

import re
import statistics
import subprocess
import sys
import time

from fixtures import Cluster, Environment, Load

MINUTES = float(sys.argv[1]) if len(sys.argv) > 1 else 10
URL = "s3://past/cost"
RATE = 1_000
ROUNDS = 3


def size(env):
    return float(re.search(r"([\d.]+) MB", env.run("archive", "list", "--archive-url", URL).stdout)[1])


def measure_fixed_rate(name, cluster, minutes):
    """Runs the workload, prints a table row and returns the number of writes."""
    cpu_seconds = lambda: sum(member.cpu_seconds() for member in cluster.members)
    before, load = cpu_seconds(), Load(cluster, RATE, clients=16)
    time.sleep(60 * minutes)
    load.stop()
    assert not load.failures, load.failures[:3]
    count, times = len(load.writes), statistics.quantiles((1000 * (ended - sent) for sent, ended, _ in load.writes), n=100)
    print(f"| {name} | {count / 60 / minutes:.0f} | {times[49]:.1f} ms | {times[98]:.1f} ms | {1e6 * (cpu_seconds() - before) / count:.0f} µs |", flush=True)
    return count


def max_throughput(cluster):
    endpoints = ",".join(member.endpoint for member in cluster.members)
    check = subprocess.run(["etcdctl", "--endpoints", endpoints, "check", "perf", "--load=xl"], capture_output=True, text=True)
    return int(re.search(r"(\d+) writes/s", check.stdout)[1])


with Environment() as env:
    plain, archived = Cluster(env, "plain"), Cluster(env, "archived", URL)
    print("| | writes/s | median | p99 | CPU time per write (all members) |\n|---|---|---|---|---|")
    measure_fixed_rate("without an archive, before", plain, 1)
    count = measure_fixed_rate("with an encrypted archive", archived, MINUTES)
    measure_fixed_rate("without an archive, after", plain, 1)
    print(f"archive size: {size(env):.1f} MB, {size(env) * 1e6 / count:.0f} bytes per write", flush=True)
    assert count > 0.9 * RATE * 60 * MINUTES
    rounds = [(max_throughput(plain), max_throughput(archived)) for _ in range(ROUNDS)]
    ratios = sorted(with_archive / without for without, with_archive in rounds)
    rates = [statistics.median(column) for column in zip(*rounds)]
    print(f"maximum throughput: {rates[0]} and {rates[1]} writes/s; ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f}-{ratios[-1]:.2f})")
