"""Adds many jobs and deletes them. Each replica must then release the memory and disk space."""

import pathlib
import subprocess
import sys
import time

sys.path += ["compat", "jobs/compat"]
from many import send_all, connect
from replicas import Cluster

CLIENTS = 1_000
# The memory and disk usage allowed for a replica without jobs, in MiB.
IDLE_MIB_MAX = 130


def used(cluster):
    """Returns the memory and disk usage of each replica, in MiB."""
    figures = []
    for replica, process in sorted(cluster.processes.items()):
        memory = pathlib.Path(f"/proc/{process}/status").read_text().split("VmRSS:")[1].split()[0]
        # du fails if a file is deleted while it runs, but still prints the total.
        disk = subprocess.run(["du", "-sm", "--exclude=reserve", f"{cluster.dir.name}/{replica}"], capture_output=True).stdout
        figures.append((int(memory) >> 10, int(disk.split()[0])))
    return figures


def main(count, size):
    put = f"put 0 0 60 {size}\r\n".encode() + b"x" * size + b"\r\n"
    with Cluster("jobs", 11520) as cluster:
        clients = [connect(cluster.port + number % 3) for number in range(CLIENTS)]
        send_all(clients, b"list-tube-used\r\n")
        print(f"memory and disk usage per replica, in MiB: {used(cluster)}", flush=True)
        jobs = [[job for _, job in send_all(clients, put)] for _ in range(count // CLIENTS)]
        print(f"with {count:,} jobs of {size} bytes: {used(cluster)}", flush=True)
        for batch in jobs:
            responses = send_all(clients, [b"delete " + job + b"\r\n" for job in batch])
            assert responses == [[b"DELETED"]] * CLIENTS
        print(f"after deleting all jobs: {used(cluster)}", flush=True)
        started_at = time.time()
        while max(map(max, used(cluster))) > IDLE_MIB_MAX:
            assert time.time() < started_at + 120, f"usage is still {used(cluster)}"
            time.sleep(1)
        print(f"{time.time() - started_at:.0f} seconds later: {used(cluster)}")


main(*map(int, sys.argv[1:]))
