#!/usr/bin/env python3
"""Runs the commands of apps/docs/deploy-apps.md for one app: `deploy_app.py sql|jobs|logs`.

Three replicas with TLS grow to five, restart and shrink to three while clients write. The cluster
then recovers from quorum loss, and is restored from its archive. No acknowledged write may be lost.
Run by `apps/system/packages/service`.

All hosts share one systemd. Each host has its own IP address and a copy of the package's unit, in
which only the paths of the configuration and the data differ.
"""

import concurrent.futures
import contextlib
import itertools
import json
import os
import random
import re
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

from cluster import REQUEST_ERRORS, until

APP = sys.argv[1]
NAME = f"little-raft-{APP}"
PORT = {"sql": 8080, "jobs": 11300, "logs": 3100}[APP]
GUIDE = Path(__file__).with_name("deploy-apps.md").read_text()
TIMEOUT = 40
WRITERS = 4
ARCHIVE = f"/var/backups/{NAME}"
TOKEN = os.urandom(32).hex()


def from_guide(text):
    """Returns the guide's first shell block that contains `text`, adapted to the app."""
    block = next(block for block in re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL) if text in block)
    return block.replace("sudo ", "").replace("little-raft-sql", NAME).replace("8080", str(PORT))


def shell(script):
    return subprocess.check_output(["bash", "-ec", script], text=True)


def for_host(host, text):
    """Adapts commands or settings that the guide shows for the first host."""
    text = re.sub(rf"(/etc/|/etc/default/|/var/lib/|StateDirectory=|--now ){NAME}", rf"\g<0>-{host}", text)
    return re.sub(r"(?<!\d=)10\.0\.0\.1", f"10.0.0.{host}", text).replace("_ID=1", f"_ID={host}")


def start(host, join=None, extra=""):
    settings = for_host(host, from_guide("LITTLE_RAFT_MEMBERS="))
    # `jobs` has no credentials, and ignores both settings.
    settings = settings.replace("TOKEN_FILE", "USER_FILE") if APP == "logs" else settings
    if join:
        settings = re.sub(r"LITTLE_RAFT_MEMBERS=.*\n", "", settings)
        settings += from_guide("LITTLE_RAFT_JOIN=").replace("10.0.0.4", f"10.0.0.{host}").replace("10.0.0.1:", f"10.0.0.{join}:")
    unit = Path(f"/usr/lib/systemd/system/{NAME}.service").read_text()
    Path(f"/etc/systemd/system/{NAME}-{host}.service").write_text(for_host(host, unit))
    Path(f"/etc/default/{NAME}-{host}").write_text(settings + extra)
    shell(for_host(host, from_guide("install -D") + from_guide("little-raft-sql token") + from_guide("systemctl enable")))


def stop(hosts):
    for host in hosts:
        shell(f"systemctl stop {NAME}-{host}")


def data_dir(host):
    return f"/var/lib/{NAME}-{host}/data"


def admin(command):
    """Returns the output of a command on host 3, which is in every cluster, or None if it fails."""
    setup = for_host(3, from_guide("set -a").splitlines()[0])
    with contextlib.suppress(subprocess.CalledProcessError):
        return shell(f"{setup}; {NAME} {command}")


def move_leader(host):
    until(f"a leadership transfer to replica {host}", lambda: admin(f"move-leader {host}"))


def await_voters(hosts):
    def are_voters():
        rows = [row.split() for row in (admin("status") or "").splitlines()[1:]]
        return [int(row[0]) for row in rows if row[2] != "learner"] == hosts and len(rows) == len(hosts)

    until(f"the voters {hosts}", are_voters)


def tls():
    context = ssl.create_default_context(cafile="ca.pem")
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    return context


def https(host, path, body=None, token=TOKEN):
    data = body and json.dumps(body).encode()
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    request = urllib.request.Request(f"https://10.0.0.{host}:{PORT}{path}", data, headers)
    with urllib.request.urlopen(request, context=tls()) as response:
        return json.loads(response.read() or "null")


class Sql:
    def execute(self, host, sql):
        return https(host, "/v2/pipeline", {"requests": [{"type": "execute", "stmt": {"sql": sql}}, {"type": "close"}]})["results"][0]

    def write(self, host, value):
        statements = ["CREATE TABLE IF NOT EXISTS t (x)", f"INSERT INTO t VALUES ('{value}')"]
        return all(self.execute(host, sql)["type"] == "ok" for sql in statements)

    def read(self, host):
        return [row[0]["value"] for row in self.execute(host, "SELECT x FROM t")["response"]["result"]["rows"]]


class Jobs:
    def exchange(self, host, requests):
        with tls().wrap_socket(socket.create_connection((f"10.0.0.{host}", PORT)), server_hostname=f"10.0.0.{host}") as stream:
            stream.sendall(f"{requests}quit\r\n".encode())
            return stream.makefile().read()

    def write(self, host, value):
        return self.exchange(host, f"put 0 0 60 {len(value)}\r\n{value}\r\n").startswith("INSERTED")

    def read(self, host):
        count = int(re.search(r"current-jobs-ready: (\d+)", self.exchange(host, "stats\r\n"))[1])
        return re.findall(r"FOUND.*\n(.*)", self.exchange(host, "".join(f"peek {job + 1}\r\n" for job in range(count))))


class Logs:
    def write(self, host, value):
        https(host, "/loki/api/v1/push", {"streams": [{"stream": {"app": "test"}, "values": [[str(time.time_ns()), value]]}]})
        return True

    def read(self, host):
        query = urllib.parse.urlencode({"query": '{app="test"}', "limit": 100_000})
        return [value[1] for stream in https(host, f"/loki/api/v1/query_range?{query}")["data"]["result"] for value in stream["values"]]


CLIENT = {"sql": Sql, "jobs": Jobs, "logs": Logs}[APP]()


@contextlib.contextmanager
def load(hosts):
    """Writes to random hosts in the background. Yields the list of acknowledged values."""
    acknowledged, numbers, done = [], itertools.count(), threading.Event()

    def write():
        while not done.wait(0.02):
            value = f"value-{next(numbers)}"
            with contextlib.suppress(*REQUEST_ERRORS):
                if CLIENT.write(random.choice(hosts), value):
                    acknowledged.append(value)

    with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(write) for _ in range(WRITERS)]
        try:
            yield acknowledged
        finally:
            done.set()
        for writer in writers:
            writer.result()


def check_writes(hosts, acknowledged):
    for host in hosts:
        lost = set(acknowledged) - set(CLIENT.read(host))
        assert not lost, f"replica {host} lacks {sorted(lost)}"


def check_cluster(hosts, acknowledged):
    """Checks that the cluster accepts a new write, and has all earlier ones."""
    await_voters(hosts)
    value = f"check-{len(acknowledged)}"
    for host in hosts:
        until(f"a write to replica {host}", lambda: CLIENT.write(host, value))
    acknowledged.append(value)
    check_writes(hosts, acknowledged)


def grow_and_shrink():
    with load([1, 2, 3, 4, 5]) as acknowledged:

        def await_progress(voters):
            await_voters(voters)
            before = len(acknowledged)
            until("more writes", lambda: len(acknowledged) >= before + 50)

        await_progress([1, 2, 3])
        for host in [4, 5]:
            start(host, join=1)
            await_progress(list(range(1, host + 1)))
        for host in [3, 4]:
            shell(f"systemctl restart {NAME}-{host}")
            await_progress([1, 2, 3, 4, 5])
        move_leader(1)
        for host in [1, 2]:
            assert admin(f"member remove {host}")
            await_progress(list(range(host + 1, 6)))
            until(f"replica {host} to exit", lambda: shell(f"systemctl show -P ActiveState {NAME}-{host}") == "inactive\n")
    check_writes([3, 4, 5], acknowledged)
    print(f"ok: {APP} grew to five replicas and shrank to three, and kept all {len(acknowledged)} acknowledged writes")
    return acknowledged


def reject_unauthenticated():
    if APP != "jobs":
        try:
            raise AssertionError(https(3, "/v1/namespaces" if APP == "sql" else "/loki/api/v1/labels", token="wrong"))
        except urllib.error.HTTPError as error:
            assert error.code == 401, error
    shell("openssl req -x509 -newkey ed25519 -nodes -subj /CN=other -addext basicConstraints=CA:FALSE -keyout other.key -out other.pem")
    untrusted = "--peer-cert-file other.pem --peer-key-file other.key --peer-trusted-ca-file ca.pem"
    for flags in ["", untrusted]:
        remove = subprocess.run(f"{NAME} member remove 5 --endpoints 10.0.0.3:7100 {flags}".split(), capture_output=True, text=True)
        assert remove.returncode == 1 and "cannot reach a replica" in remove.stderr, remove
        join = f"{NAME} serve --id 9 --data-dir other-{len(flags)} --listen 127.0.0.1:0 --peer-address 10.0.0.9:7000 --join 10.0.0.3:7000"
        log = Path(f"other-{len(flags)}.log")
        with log.open("w") as output, subprocess.Popen(f"{join} {flags}".split(), stderr=output) as peer:
            try:
                until("the untrusted peer to log its wait", lambda: "no member has replied" in log.read_text())
            finally:
                peer.terminate()
        assert peer.returncode == 0 and "has started" not in log.read_text(), log.read_text()
    await_voters([3, 4, 5])
    print("ok: peers and administrative clients without a trusted certificate are rejected")


def recover_from_quorum_loss(acknowledged):
    # The leader has every acknowledged write.
    move_leader(3)
    stop([4, 5, 3])
    recover = for_host(3, from_guide("recover --data-dir")).strip()
    shell(f"{recover} --accept-data-loss")
    archive = f"LITTLE_RAFT_ARCHIVE_URL={ARCHIVE}\n"
    shell(from_guide("/var/backups"))
    start(3, extra=archive)
    start(6, join=3, extra=archive)
    check_cluster([3, 6], acknowledged)
    print("ok: one replica recovers from quorum loss, and admits another")


def lose_cluster():
    """Stops host 3 as the leader, so that it archives its last writes, and deletes all data."""
    until("a restorable archive", lambda: admin(f"restore {ARCHIVE} --dry-run"))
    move_leader(3)
    stop([3, 6])
    shell(f"rm -rf {data_dir('*')}")


def restore_from_archive(acknowledged):
    lose_cluster()
    shell(f"{NAME} archive verify --archive-url {ARCHIVE}")
    members = re.search("LITTLE_RAFT_MEMBERS=(.*)", GUIDE)[1]

    def restore(host, target=""):
        return shell(f"{NAME} restore {ARCHIVE} {target} --id {host} --members {members} --data-dir {data_dir(host)}")

    timeline = re.search(r"--timeline \w+", restore(1))[0]
    for host in [2, 3]:
        restore(host, timeline)
    for host in [1, 2, 3]:
        start(host, extra=f"LITTLE_RAFT_ARCHIVE_URL={ARCHIVE}\n")
    check_cluster([1, 2, 3], acknowledged)
    print("ok: a directory archive is written and restored")


def main():
    socket.setdefaulttimeout(TIMEOUT)
    sys.stdout.reconfigure(line_buffering=True)
    os.chdir("/root")
    shell("ip link set lo up; ip address add 10.0.0.0/24 dev lo; dpkg -i /little-raft.deb")
    shell(from_guide("openssl req").replace("10.0.0.3;", "10.0.0.3 10.0.0.4 10.0.0.5 10.0.0.6;"))
    Path("token").write_text(f"user:{TOKEN}" if APP == "logs" else TOKEN)
    try:
        for host in [1, 2, 3]:
            start(host)
        acknowledged = grow_and_shrink()
        reject_unauthenticated()
        recover_from_quorum_loss(acknowledged)
        restore_from_archive(acknowledged)
    except BaseException:
        print(shell(f"journalctl --no-pager -n 100 -u '{NAME}-*'"))
        raise


main()
