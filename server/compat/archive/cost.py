"""Two clusters run side by side, one with an archive. Both take 1,000 writes a second; afterwards, in turn, as many as they can."""

import re
import statistics
import subprocess
import sys
import time

from programs import PROGRAM, Cluster, Load, Scene

MINUTES = float(sys.argv[1]) if len(sys.argv) > 1 else 10
URL, RATE, ROUNDS = "s3://past/cost", 1_000, 7


def size(scene):
    return float(re.search(r"([\d.]+) MB", scene.run("archive", "list", "--archive-url", URL).stdout)[1])


def keep_pace(scene, clusters):
    loads = [Load(it, RATE) for it in clusters.values()]
    time.sleep(60 * MINUTES)
    for load in loads:
        load.is_over = True
    print("| | writes a second | median | slowest hundredth | processor time of three members |\n|---|---|---|---|---|")
    for (name, cluster), load in zip(clusters.items(), loads):
        load.end()
        assert not load.failures, load.failures[:3]
        times = statistics.quantiles((1000 * (ended - sent) for sent, ended, _ in load.writes), n=100)
        busy = sum(it.processor_seconds() for it in cluster.members)
        print(f"| {name} | {len(load.writes) / 60 / MINUTES:.0f} | {times[49]:.1f} ms | {times[98]:.1f} ms | {busy:.0f} s |")
    megabytes, (without, archived) = size(scene), (len(it.writes) for it in loads)
    print(f"ratio of the rates: {archived / without:.3f}; the archive has {megabytes:.1f} MB, {megabytes * 1e6 / archived:.0f} bytes a write", flush=True)
    assert archived > 0.9 * without


def greatest_rate(cluster):
    endpoints = ",".join(f"127.0.0.1:{it.port}" for it in cluster.members)
    said = subprocess.run([PROGRAM, "--endpoints", endpoints, "check", "perf", "--load=xl", "--duration=4s"], capture_output=True, text=True)
    return int(re.search(r"(\d+) writes/s", said.stdout)[1])


with Scene() as scene:
    clusters = {"without an archive": Cluster(scene, "plain"), "with an encrypted archive": Cluster(scene, "archived", URL)}
    keep_pace(scene, clusters)
    rounds = [[greatest_rate(it) for it in clusters.values()] for _ in range(ROUNDS)]
    ratios = sorted(archived / without for without, archived in rounds)
    rates = [statistics.median(it) for it in zip(*rounds)]
    print(f"at full speed: {rates[0]} and {rates[1]} writes a second; ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f}-{ratios[-1]:.2f})")
