"""Sends invalid requests. Each must get an error response in the protocol's format and change
nothing.
"""

import json
import socket
import sys
import time
import urllib.error
import urllib.request

import libsql

sys.path += ["compat", "sql/compat"]
from clients import execute
from replicas import Cluster, until


def jobs(cluster):
    def send(request, port=cluster.port):
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.sendall(request)
            return client.makefile("rb").readline()

    assert until(lambda: send(b"put 0 0 60 2\r\nok\r\n")) == b"INSERTED 1\r\n"
    send(b"delete 1\r\n")
    largest = b"x" * 65_535
    for request, expected in [
        (b"put 0 0 60 65535\r\n" + largest + b"\r\n", b"INSERTED 2\r\n"),
        (b"put 0 0 60 65536\r\n" + largest + b"x\r\n", b"JOB_TOO_BIG\r\n"),
        (b"put 0 0 60 1\r\nab\r\n", b"EXPECTED_CRLF\r\n"),
        (b"put 0 0 60 99999999999\r\n", b"BAD_FORMAT\r\n"),
        (b"\x00\xff\r\n", b"UNKNOWN_COMMAND\r\n"),
        (b"reserve-with-timeout 4294967296\r\n", b"BAD_FORMAT\r\n"),
        (b"use " + b"x" * 201 + b"\r\n", b"BAD_FORMAT\r\n"),
    ]:
        assert send(request) == expected, (request[:40], send(request))

    # Neither a blocking request nor `quit` delays the response to the previous request.
    assert send(b"list-tube-used\r\nquit\r\n") == b"USING default\r\n"
    assert send(b"watch nothing\r\nignore default\r\nreserve\r\n") == b"WATCHING 2\r\n"
    # A truncated request creates no job.
    with socket.create_connection(("127.0.0.1", cluster.port)) as client:
        client.sendall(b"put 0 0 60 100\r\nhalf")
    # A client disconnects while it holds a job. A client of another replica then reserves the job.
    with socket.create_connection(("127.0.0.1", cluster.port)) as client:
        client.sendall(b"reserve\r\n")
        assert client.makefile("rb").readline() == b"RESERVED 2 65535\r\n"
    assert send(b"reserve-with-timeout 10\r\n", cluster.port + 1) == b"RESERVED 2 65535\r\n"
    # The job stays reserved until the disconnect is committed.
    until(lambda: send(b"delete 2\r\n", cluster.port + 2) != b"NOT_FOUND\r\n")
    assert send(b"peek-ready\r\n") == b"NOT_FOUND\r\n"
    print("jobs: all invalid requests were rejected")


def logs(cluster):
    url = f"http://127.0.0.1:{cluster.port}"
    now = time.time_ns()

    def push(body, content_type="application/json"):
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(f"{url}/loki/api/v1/push", body, {"Content-Type": content_type})
        try:
            with urllib.request.urlopen(request, timeout=40) as response:
                return response.status, ""
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def line(labels, when, text="hello"):
        return {"streams": [{"stream": labels, "values": [[str(when), text]]}]}

    until(lambda: urllib.request.urlopen(f"{url}/ready"))
    app = {"app": "test"}
    for body, code, reason in [
        (line({}, now), 400, "at least one label"),
        (line(app, now + 3_600_000_000_000), 400, "timestamp too new"),
        (line(app, 5), 400, "too old"),
        (line(app, "soon"), 400, "malformed entry or timestamp"),
        (line(app, now, "x" * 300_000), 400, "(limit: 262144)"),
        (line(app, now, "x" * 8_388_608), 413, "(limit: 8388608 bytes)"),
        (b"{", 400, "EOF"),
        (line(app, now), 204, ""),
    ]:
        response = push(body)
        assert response[0] == code and reason in response[1], (str(body)[:80], response)
    assert push(b"garbage", "application/x-protobuf")[0] == 400
    with urllib.request.urlopen(f"{url}/loki/api/v1/index/stats") as response:
        assert json.load(response)["entries"] == 1
    print("logs: all invalid requests were rejected")


def sql(cluster):
    url = f"http://127.0.0.1:{cluster.port + 1}"

    def run(*statements):
        """Returns the code of the first error."""
        requests = [{"type": "execute", "stmt": {"sql": statement}} for statement in statements]
        response = post(json.dumps({"requests": requests}).encode())
        errors = [result["error"]["code"] for result in response["results"] if result["type"] == "error"]
        return errors[0] if errors else None

    def post(body):
        request = urllib.request.Request(f"{url}/v2/pipeline", body, {"Content-Type": "application/json"})
        try:
            with urllib.request.urlopen(request, timeout=60) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            return json.load(error)

    execute(url, "CREATE TABLE t (a INTEGER UNIQUE, b TEXT)")
    execute(url, "INSERT INTO t VALUES (1, 'one')")
    for body, code in [
        (b"{", "REQUEST_INVALID"),
        (b'{"requests": 5}', "REQUEST_INVALID"),
        (b'{"requests": [{"type": "nonsense"}]}', "REQUEST_INVALID"),
        (b'{"baton": "x", "requests": []}', "STREAM_EXPIRED"),
    ]:
        assert post(body)["code"] == code, body
    endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)"
    for statements, code in [
        (["SELEC"], "SQL_PARSE_ERROR"),
        (["BEGIN TRANSACTION READONLY", "DELETE FROM t"], "SQLITE_READONLY"),
        (["ATTACH DATABASE 'x' AS y"], "SQLITE_AUTH"),
        (["PRAGMA writable_schema = ON"], "SQLITE_AUTH"),
        (["PRAGMA journal_mode = DELETE"], "SQLITE_AUTH"),
        (["CREATE TEMP TABLE x (a INT)"], "SQLITE_AUTH"),
        (["UPDATE sqlite_dbpage SET data = zeroblob(4096) WHERE pgno = 2"], "SQLITE_UNKNOWN"),
        (["DELETE FROM sqlite_schema"], "SQLITE_UNKNOWN"),
        (["INSERT INTO t VALUES (1, 'two')"], "SQLITE_CONSTRAINT"),
        (["INSERT INTO t VALUES (?, 'two')"], "ARGS_INVALID"),
        (["BEGIN", "DELETE FROM t"], None),
        # A query that never terminates hits the response size limit in the first case, and the
        # timeout in the second.
        ([f"{endless} SELECT i, hex(zeroblob(1000)) FROM n"], "RESPONSE_TOO_LARGE"),
        ([f"{endless} SELECT count(*) FROM n"], "SQLITE_INTERRUPT"),
    ]:
        response = run(*statements)
        assert response == code, (statements, response)

    # A client stops sending requests in the middle of a transaction. The next writer must not wait
    # much longer than the idle timeout, which is five seconds.
    lost = libsql.connect(url, auth_token="")
    lost.execute("DELETE FROM t")
    started_at = time.time()
    execute(url, "UPDATE t SET b = 'still one'")
    assert time.time() - started_at < 8
    for port in cluster.ports():
        assert execute(f"http://127.0.0.1:{port}", "SELECT a, b FROM t") == [(1, "still one")]
    print("sql: all invalid requests were rejected")


for app, test, port in [("jobs", jobs, 11490), ("logs", logs, 11500), ("sql", sql, 11510)]:
    with Cluster(app, port) as cluster:
        test(cluster)
