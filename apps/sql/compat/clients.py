"""Test helpers: three replicas behind a proxy, and clients for them."""

import http.client
import json
import os
import re
import subprocess
import sys
import time

import libsql

sys.path.append("compat")
from replicas import Cluster, until

NODE = {**os.environ, "NODE_PATH": "compat/node_modules"}


class Database(Cluster):
    """Three replicas behind one HAProxy address."""

    def __init__(self, port, under=()):
        super().__init__("sql", port, under)
        self.url = f"http://127.0.0.1:{port + 3}"
        replicas = dict(zip(["ONE", "TWO", "THREE"], (f"127.0.0.1:{port}" for port in self.ports())))
        environment = {**os.environ, **replicas, "LISTEN": f"127.0.0.1:{port + 3}"}
        self.proxy = subprocess.Popen(["haproxy", "-q", "-f", "sql/compat/haproxy.cfg"], env=environment)

    def __exit__(self, *arguments):
        self.proxy.kill()
        self.proxy.wait()
        super().__exit__(*arguments)

    def leader(self):
        """Returns the replica that most recently logged that it is the leader."""
        return int(re.findall(r"replica (\d+) is the leader", self.output())[-1])


def execute(url, sql):
    """Retries a statement until it succeeds, for at most two minutes."""
    deadline = time.monotonic() + 120
    while True:
        try:
            connection = libsql.connect(url, auth_token="")
            rows = connection.execute(sql).fetchall()
            connection.commit()
            return rows
        except ValueError as error:
            if "SQLITE_UNKNOWN" in str(error) or "PARSE" in str(error) or time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def node(script, *arguments):
    """Starts a Node.js script that exits when its stdin closes."""
    command = ["node", f"sql/compat/{script}", *arguments]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=NODE)


class Unavailable(OSError):
    """The replica has no leader, is still catching up, or has a corrupt file."""


class Connection:
    """A connection to one replica. It never retries, and raises on every failure."""

    def __init__(self, port, token=None):
        self.http = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}

    def send(self, method, path, body=None):
        self.http.request(method, path, json.dumps(body) if isinstance(body, dict) else body, self.headers)
        response = self.http.getresponse()
        body = response.read()
        if response.status == 503:
            raise Unavailable(path, body)
        assert response.status < 300, (path, response.status, body)
        return body

    def manage(self, call, **settings):
        self.send("POST", f"/v1/namespaces/{call}", settings)

    def execute(self, name, *statements):
        """Returns the rows of each statement, with values as strings."""
        requests = [{"type": "execute", "stmt": {"sql": sql}} for sql in statements]
        results = json.loads(self.send("POST", f"/dev/{name}/v2/pipeline", {"requests": requests}))["results"]
        assert all(result["type"] == "ok" for result in results), (name, results)
        return [[[value.get("value") for value in row] for row in result["response"]["result"]["rows"]] for result in results]

    def metric(self, name):
        lines = self.send("GET", "/metrics").decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.partition("{")[0].partition(" ")[0] == name)


def leader_among(ports):
    """Returns the leader's port."""
    return until(lambda: next((port for port in ports if Connection(port).metric("little_raft_is_leader")), None))


def start_load(port, sql, names=(), **options):
    """Starts the load generator in `load/main.go`. Use `figures` to wait for its results."""
    command = ["target/compat/load", "-address", f"127.0.0.1:{port}", "-sql", sql, "-paths", ",".join(f"/dev/{name}" for name in names)]
    return subprocess.Popen(command + [f"-{name}={value}" for name, value in options.items()], stdout=subprocess.PIPE)


def figures(load):
    output, _ = load.communicate(timeout=300)
    assert load.returncode == 0, "a request failed"
    return json.loads(output)
