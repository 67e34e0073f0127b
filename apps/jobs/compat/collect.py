"""Runs the README's recipe for collecting results through HAProxy. The collector is killed after
its first request, in the next computation after its second, and so on. Finally, its replica is
killed. Each time, the next collector must return the correct total.
"""

import contextlib
import multiprocessing
import os
import pathlib
import signal
import subprocess
import sys
import time

import greenstalk

sys.path.append("compat")
from replicas import Cluster, until

PORT = 11470
PROXY = ("127.0.0.1", PORT + 3)
NUMBERS = [3, 5, 7]
TOTAL = 83
ATTEMPTS = 1200


def load_recipe():
    """Returns the functions that the README's code sample defines, by name."""
    blocks = pathlib.Path("jobs/README.md").read_text().split("```")
    [sample] = [block for block in blocks if "def collect" in block]
    functions = {}
    exec(sample.removeprefix("python"), functions)  # noqa: S102 (our own README)
    return functions


recipe = load_recipe()


class CrashingClient:
    """A client that kills its process after a number of requests."""

    def __init__(self, requests):
        self.client, self.requests = greenstalk.Client(PROXY), requests

    def __getattr__(self, name):
        def request(*arguments, **options):
            if self.requests == 0:
                os.kill(os.getpid(), signal.SIGKILL)
            self.requests -= 1
            return getattr(self.client, name)(*arguments, **options)

        return request


def retry(function, *arguments):
    """Calls `function` with a new connection until it succeeds, or has failed `ATTEMPTS` times."""
    for _ in range(ATTEMPTS):
        try:
            with greenstalk.Client(PROXY) as client:
                return function(client, *arguments)
        except (OSError, greenstalk.Error) as error:
            last_error = error
        time.sleep(0.1)
    raise AssertionError(f"{function.__name__} has failed {ATTEMPTS} times") from last_error


def await_stats(**expected):
    def has_expected_counts():
        stats = retry(greenstalk.Client.stats)
        return all(stats[f"current-jobs-{state}"] == count for state, count in expected.items())

    until(has_expected_counts, seconds=180)


def await_results(count):
    until(lambda: retry(greenstalk.Client.stats_tube, "results")["current-jobs-ready"] >= count, seconds=180)


def start(function):
    process = multiprocessing.get_context("fork").Process(target=function, daemon=True)
    process.start()
    return process


def delete_total(client):
    client.use("total")
    client.delete(client.peek_ready())


def kill_collector(requests):
    """Runs one computation, and returns whether its first collector was killed before the end."""
    # The repeated tasks produce duplicate results, before and after the last required one.
    for numbers in [NUMBERS[:1], NUMBERS, NUMBERS[:1]]:
        retry(recipe["submit"], numbers)
    await_results(len(NUMBERS) + 2)
    collector = start(lambda: recipe["collect"](CrashingClient(requests), len(NUMBERS)))
    collector.join()
    assert collector.exitcode in (0, -signal.SIGKILL)
    await_stats(reserved=0)
    assert retry(recipe["collect"], len(NUMBERS)) == TOTAL
    retry(delete_total)
    await_stats(ready=0, reserved=0)
    return collector.exitcode != 0


def kill_replica(cluster):
    """Kills the collector's replica while the collector waits for the last result."""

    def collect():
        assert retry(recipe["collect"], len(NUMBERS)) == TOTAL

    def replica_of_collector():
        for replica, port in enumerate(cluster.ports(), 1):
            with greenstalk.Client(("127.0.0.1", port)) as client:
                if client.stats_tube("results")["current-waiting"] > 0:
                    return replica
        return None

    retry(recipe["submit"], NUMBERS[:-1])
    await_results(len(NUMBERS) - 1)
    collector = start(collect)
    await_stats(ready=0, reserved=len(NUMBERS) - 1)
    cluster.kill(until(replica_of_collector, seconds=180))
    retry(recipe["submit"], NUMBERS)
    collector.join()
    assert collector.exitcode == 0


def main():
    # A lost result makes the collector wait forever. Stop the proxy when the test is terminated.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    ports = {"ONE": PORT, "TWO": PORT + 1, "THREE": PORT + 2, "LISTEN": PROXY[1]}
    environment = os.environ | {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    with Cluster("jobs", PORT) as cluster, contextlib.ExitStack() as cleanup:
        proxy = subprocess.Popen(["haproxy", "-q", "-f", "jobs/compat/haproxy.cfg"], env=environment)
        cleanup.callback(proxy.kill)
        cleanup.callback(start(lambda: retry(recipe["work"])).kill)
        kills = 0
        while kill_collector(requests=kills + 1):
            kills += 1
        kill_replica(cluster)
        print(f"killed {kills} collectors and one replica; all totals are correct")


main()
