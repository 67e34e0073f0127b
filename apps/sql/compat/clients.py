"""Three replicas behind a proxy, and what the tests ask them."""

import http.client
import json
import os
import subprocess
import sys
import time

import libsql

sys.path.append("compat")
from three import Three

NODE = {**os.environ, "NODE_PATH": "compat/node_modules"}


class Database(Three):
    """Three replicas, and one address for all."""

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
        """The replica that said last that it leads."""
        return int(self.said().rsplit(" leads", 1)[0].rsplit(" ", 1)[1])


def ask(url, sql):
    """Runs a statement until there is an answer."""
    while True:
        try:
            connection = libsql.connect(url, auth_token="")
            rows = connection.execute(sql).fetchall()
            connection.commit()
            return rows
        except ValueError as error:
            if "SQLITE_UNKNOWN" in str(error) or "PARSE" in str(error):
                raise
            time.sleep(0.1)


def node(script, *arguments):
    """Starts a program for Node. It ends when its input does."""
    command = ["node", f"sql/compat/{script}", *arguments]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=NODE)


class Unavailable(OSError):
    """The replica has no leader, is still catching up, or has a damaged file."""


class Connection:
    """One connection to one replica. Unlike `ask`, it never tries again: each failure is an exception."""

    def __init__(self, port, token=None):
        self.http = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}

    def send(self, method, path, body=None):
        self.http.request(method, path, json.dumps(body) if isinstance(body, dict) else body, self.headers)
        answer = self.http.getresponse()
        body = answer.read()
        if answer.status == 503:
            raise Unavailable(path, body)
        assert answer.status < 300, (path, answer.status, body)
        return body

    def manage(self, call, **settings):
        self.send("POST", f"/v1/namespaces/{call}", settings)

    def execute(self, name, *statements):
        """Returns the rows of each statement, with their values as texts."""
        requests = [{"type": "execute", "stmt": {"sql": sql}} for sql in statements]
        results = json.loads(self.send("POST", f"/dev/{name}/v2/pipeline", {"requests": requests}))["results"]
        assert all(it["type"] == "ok" for it in results), (name, results)
        return [[[value.get("value") for value in row] for row in it["response"]["result"]["rows"]] for it in results]

    def metric(self, name):
        lines = self.send("GET", "/metrics").decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.partition("{")[0].partition(" ")[0] == name)


def until(condition, seconds=60):
    """Returns the first true value of a function. A replica that is not up or ready yet counts as false."""
    end = time.monotonic() + seconds
    while True:
        try:
            if found := condition():
                return found
        except OSError:
            pass
        assert time.monotonic() < end, "the time is over"
        time.sleep(0.02)


def leader_among(ports):
    """Returns the port of the replica that leads."""
    return until(lambda: next((port for port in ports if Connection(port).metric("sql_is_leader")), None))


def start_load(port, sql, names=(), **options):
    """Starts `load/main.go`. `figures` waits for its end."""
    command = ["target/compat/load", "-address", f"127.0.0.1:{port}", "-sql", sql, "-paths", ",".join(f"/dev/{name}" for name in names)]
    return subprocess.Popen(command + [f"-{name}={value}" for name, value in options.items()], stdout=subprocess.PIPE)


def figures(load):
    said, _ = load.communicate(timeout=300)
    assert load.returncode == 0, "a call has failed"
    return json.loads(said)
