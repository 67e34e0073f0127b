"""Loads a day of logs into a replica and queries them by label like Grafana. The argument is the
volume in GB (default: 10).
"""

import concurrent.futures
import glob
import http.client
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse

import duckdb

PROGRAM = f"target/{os.environ.get('PROFILE', 'release')}/little-raft-logs"
PORT = 11580
GB = float(sys.argv[1]) if len(sys.argv) > 1 else 10
HOUR = 3_600 * 10**9
DAY = 24 * HOUR
# The number of lines per request.
STEP = 20_000
SECONDS_MAX = 1
ROUNDS = 5
# A timeout in seconds that only detects a hang.
TIMEOUT = 300
# The first app produces about 60% of the lines, and the last one 0.1%.
APPS = ["shop", "web", "mail", "worker", "backup"]
ALL = "sum by (app) (count_over_time({} [5m]))"
QUERIES = [
    *(f'{{app="{app}"}}' for app in APPS),
    '{host="two", level="error"}',
    '{app="backup", level="error"}',
    *(f'sum by (level, detected_level) (count_over_time({{app="{app}"}} | drop __error__ [5m]))' for app in APPS),
    ALL,
]
# Generates one batch of lines in Loki's format, grouped by stream. The primes make the values
# pseudorandom.
STREAMS = """
WITH numbers AS (
  SELECT range AS n, n * 7919 % 1000003 AS a, n * 104729 % 999983 AS b, n * 611953 % 49999 AS c FROM range($first, $end)
), lines AS (
  SELECT n, a % 1000 AS share, ['one', 'two', 'three', 'four'][b % 4 + 1] AS host, if(c % 100 = 0, 'error', 'info') AS level,
    concat('10.', a % 256, '.', b % 256, '.', c % 256, ' GET /orders/', a, '/items?session=', hash(n), '&page=', c % 40, ' 200 ', b,
      ' bytes in ', c, ' us, user ', b % 30011, ' of tenant ', c % 97, ', request ', hash(a), ', trace ', hash(b)) AS text
  FROM numbers
)
SELECT CASE WHEN share < 600 THEN 'shop' WHEN share < 900 THEN 'web' WHEN share < 990 THEN 'mail' WHEN share < 999 THEN 'worker'
    ELSE 'backup' END AS app, host, level,
  string_agg(concat('["', $begin::BIGINT + n * $step::BIGINT, '","', text, '"]'), ',' ORDER BY n), sum(length(text))
FROM lines GROUP BY ALL"""
per_thread = threading.local()


def send(method, path, body=None):
    if not hasattr(per_thread, "connection"):
        per_thread.connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=300)
    per_thread.connection.request(method, path, body, {"Content-Type": "application/json"} if body else {})
    response = per_thread.connection.getresponse()
    text = response.read()
    assert response.status < 300, text
    return text


def body(begin, step, first):
    """Returns the request body for one batch, and the total size of its lines."""
    parameters = {"first": first, "end": first + STEP, "begin": begin, "step": step}
    streams = duckdb.cursor().execute(STREAMS, parameters).fetchall()
    written = (
        f'{{"stream":{{"app":"{app}","host":"{host}","level":"{level}"}},"values":[{values}]}}'
        for app, host, level, values, _ in streams
    )
    return f'{{"streams":[{",".join(written)}]}}'.encode(), int(sum(size for *_, size in streams))


def fill():
    _, size = body(0, 0, 0)
    requests = int(GB * 10**9 / size)
    begin, step = time.time_ns() - DAY, DAY // (requests * STEP)

    def push(number):
        request, size = body(begin, step, number * STEP)
        send("POST", "/loki/api/v1/push", request)
        return size

    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        sizes = sum(pool.map(push, range(requests)))
    return requests * STEP, sizes


def start(directory):
    command = [PROGRAM, "serve", "--with-parent", "--data-dir", directory, "--listen", f"127.0.0.1:{PORT}"]
    command += ["--members", "1=127.0.0.1:12580", "--retention-mib", "100000"]
    replica = subprocess.Popen(command, stdin=subprocess.PIPE)
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            per_thread.__dict__.clear()
            send("GET", "/ready")
            return replica
        except (OSError, AssertionError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def query(query):
    """Runs a query over the whole day. Returns the result and the latency in seconds."""
    now = time.time_ns()
    # The extra hour accounts for the time spent loading the data.
    parameters = {"query": query, "start": now - DAY - HOUR, "end": now, "limit": 1000, "direction": "backward", "step": "300"}
    begin = time.monotonic()
    response = send("GET", f"/loki/api/v1/query_range?{urllib.parse.urlencode(parameters)}")
    seconds = time.monotonic() - begin
    return json.loads(response)["data"]["result"], seconds


def evict_from_page_cache(directory):
    """Evicts the files in `directory` from the page cache."""
    for path in glob.glob(f"{directory}/**", recursive=True):
        if os.path.isfile(path):
            with open(path) as file:
                os.fsync(file.fileno())
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def cpu_seconds(replica):
    """Returns the CPU time of a process in seconds, which does not depend on other load on the
    host.
    """
    with open(f"/proc/{replica.pid}/stat") as file:
        user, system = file.read().rsplit(")", 1)[1].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def measure(directory, text):
    """Runs a query on a freshly started replica, then repeats it. Returns the cold latency or
    the median warm latency, whichever is higher.
    """
    evict_from_page_cache(directory)
    replica = start(directory)
    # This request returns once the replica has applied its log.
    send("GET", "/loki/api/v1/labels")
    first = query(text)[1]
    before = cpu_seconds(replica)
    latencies = [query(text)[1] for _ in range(ROUNDS)]
    used = (cpu_seconds(replica) - before) / ROUNDS
    warm = statistics.median(latencies)
    print(f"{text}: cold {first:.2f} s, warm {warm:.2f} s ({min(latencies):.2f}-{max(latencies):.2f}), CPU time {used:.2f} s")
    replica.kill()
    replica.wait()
    return max(first, warm)


def main():
    with tempfile.TemporaryDirectory() as directory:
        replica = start(directory)
        begin = time.monotonic()
        lines, size = fill()
        seconds = time.monotonic() - begin
        files = glob.glob(f"{directory}/state/*.parquet")
        stored = sum(map(os.path.getsize, files))
        print(f"{lines} lines with {size / 1e9:.1f} GB in {seconds:.0f} s; {len(files)} files with {stored / 1e9:.1f} GB")
        # The replica may have closed this thread's connection, which was idle during the load.
        per_thread.__dict__.clear()
        counted = sum(int(number) for series in query(ALL)[0] for _, number in series["values"])
        assert counted == lines, f"found {counted} of {lines} lines"
        replica.kill()
        replica.wait()
        slow = [text for text in QUERIES if measure(directory, text) > SECONDS_MAX]
        assert not slow, slow


main()
