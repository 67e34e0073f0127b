"""Tests a replica with authentication against a protobuf client, the OpenTelemetry exporters,
and requests like those of collectors and Grafana. Then checks that memory stays bounded with
a million distinct trace IDs.
"""

import contextlib
import glob
import gzip
import json
import os
import pathlib
import random
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request

import duckdb

HERE = pathlib.Path(__file__).parent
PROGRAM = f"target/{os.environ.get('PROFILE', 'release')}/little-raft-logs"
PORT = 11560
WINSTON = 1_000
OPENTELEMETRY = 1_000
LINES = 1_000_000
MEMORY_MIB_MAX = 400
# A timeout in seconds that only detects a hang.
TIMEOUT = 300


def send(path, body=None, **headers):
    headers = {"Authorization": "Bearer secret", **{name.replace("_", "-"): value for name, value in headers.items()}}
    request = urllib.request.Request(f"http://127.0.0.1:{PORT}/{path}", body, headers)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def push(values):
    """Pushes lines like Fluent Bit with `compress gzip`."""
    body = json.dumps({"streams": [{"stream": {"source": "fluent-bit"}, "values": values}]}).encode()
    return send("loki/api/v1/push", gzip.compress(body, 1), Content_Type="application/json", Content_Encoding="gzip")


def query(path, **parameters):
    """Sends a query like Grafana."""
    flags = {"X_Loki_Response_Encoding_Flags": "categorize-labels"}
    status, response = send(f"loki/api/v1/{path}?{urllib.parse.urlencode(parameters)}", **flags)
    assert status == 200, (parameters, response)
    return json.loads(response)["data"]


def peak_memory(process):
    """Returns the peak memory usage of a process, in MiB."""
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    [peak] = [line for line in status.splitlines() if line.startswith("VmHWM")]
    return int(peak.split()[1]) // 1024


def wait_until_ready():
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if send("ready")[0] == 200:
                return
        time.sleep(0.1)
    raise TimeoutError("the replica is not ready")


def test_clients():
    subprocess.run(["node", HERE / "winston.js", str(PORT), "ann:secret", str(WINSTON)], check=True)
    [vector] = query("query", query="vector(1)+vector(1)", time=4000000000)["result"]
    assert vector["value"][1] == "2"
    hour = {"start": time.time_ns() - 3_600_000_000_000, "end": time.time_ns(), "step": "3600000ms"}
    histogram = 'sum by (level, detected_level) (count_over_time({source="winston"} | drop __error__ [1h]))'
    response = query("query_range", query=histogram, **hour)
    assert response["resultType"] == "matrix"
    counts = {series["metric"]["level"]: series["values"][-1][1] for series in response["result"]}
    assert counts == {"error": str(WINSTON // 10), "info": str(WINSTON - WINSTON // 10)}, counts

    now = time.time_ns()
    status, reason = push([[str(now), "good"], [str(now), "x" * 300_000], [str(now), "too", {"trace.id": "7"}]])
    assert status == 400 and "total ignored: 1 out of 3" in reason, reason
    lines = query("query_range", query='{source="fluent-bit"} | trace_id="7"')["result"]
    assert [value[1:] for stream in lines for value in stream["values"]] == [["too", {"structuredMetadata": {"detected_level": "unknown", "trace_id": "7"}}]]
    status, reason = send("loki/api/v1/push", b"{}", Authorization="Bearer guessed", Content_Type="application/json")
    assert status == 401, reason


def test_opentelemetry(format, compression):
    command = ["node", HERE / "opentelemetry.js", str(PORT), "secret", format, compression, str(OPENTELEMETRY)]
    output = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    # The exporter can parse our responses: its only warning is about the line that is too old.
    [warning] = output.splitlines()
    assert '"rejectedLogRecords":1,' in warning and "too old" in warning, output
    service = f"{format}-{compression}"
    [stream] = query("query_range", query=f'{{service_name="{service}"}}', limit=5_000, direction="forward")["result"]
    assert stream["stream"] == {"service_name": service, "k8s_pod_name": "shop-7"}, stream["stream"]
    texts = sorted(text for _, text, _ in stream["values"])
    assert texts == sorted(['{"order":7}', *(f"line {number}" for number in range(OPENTELEMETRY))]), len(texts)
    [metadata] = [more["structuredMetadata"] for _, text, more in stream["values"] if "order" in text]
    assert abs(int(metadata.pop("observed_timestamp")) - time.time_ns()) < 600 * 10**9
    assert metadata == {
        "host_name": "one", "scope_name": "orders", "scope_version": "1.2", "event_name": "failed", "detected_level": "error",
        "severity_number": "17", "severity_text": "ERROR", "trace_id": "0af7" * 8, "span_id": "b7ad" * 4, "flags": "1",
        "http_status_code": "200", "share": "0.5", "paid": "true", "items": '["tea",-2]', "key": "AQI=",
    }, metadata


def test_memory(replica, directory):
    begin, step = time.time_ns(), 10_000
    ids = [random.randbytes(16).hex() for _ in range(LINES)]
    for first in range(0, LINES, step):
        numbers = range(first, first + step)
        status, reason = push([[str(begin + number), f"request {number} is done", {"trace_id": ids[number]}] for number in numbers])
        assert status == 204, reason
    for number in [7, LINES - 7]:
        [stream] = query("query_range", query=f'{{source="fluent-bit"}} | trace_id="{ids[number]}"')["result"]
        assert stream["values"][0][1] == f"request {number} is done"
    [count] = query("query", query='sum(count_over_time({source="fluent-bit"} |= "request" [1h]))')["result"]
    assert count["value"][1] == str(LINES), count
    peak = peak_memory(replica)
    files = f"{directory}/data/state/*.parquet"
    size = sum(os.path.getsize(file) for file in glob.glob(files)) >> 20
    # The files must also be readable by other tools.
    [(stored,)] = duckdb.sql(f"SELECT count(*) FROM '{files}' WHERE labels LIKE '%fluent-bit%' AND metadata LIKE '%trace_id%'").fetchall()
    print(f"{LINES} lines with distinct trace IDs: peak memory {peak} MiB; {stored} lines in {size} MiB of files")
    assert stored > LINES // 2
    assert peak < MEMORY_MIB_MAX


def main():
    with tempfile.TemporaryDirectory() as directory:
        users = pathlib.Path(directory, "users")
        users.write_text("# collectors\nann:secret\n")
        command = [PROGRAM, "serve", "--with-parent", "--data-dir", f"{directory}/data", "--listen", f"127.0.0.1:{PORT}"]
        command += ["--members", "1=127.0.0.1:12560", "--user-file", users]
        replica = subprocess.Popen(command, stdin=subprocess.PIPE)
        wait_until_ready()
        test_clients()
        for format in ["json", "protobuf"]:
            for compression in ["none", "gzip"]:
                test_opentelemetry(format, compression)
        test_memory(replica, directory)
        replica.kill()
        replica.wait()


main()
