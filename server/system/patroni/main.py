"""Tests PostgreSQL failover with Patroni on Little Raft or etcd: `main.py ours|etcd BINARY`.

Requires root to create network namespaces. All traffic stays inside them.
"""

import contextlib
import itertools
import json
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import threading
import time

import psycopg2
import yaml
from cluster import Cluster, until
from network import Network

KILLS = 20


def main(kind, binary):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster())
        hosts = stack.enter_context(Network({"one": "10.0.0.1", "two": "10.0.0.2", "three": "10.0.0.3"}))
        store = Store(kind, binary, hosts, cluster)
        databases = [Database(host, cluster.dir) for host in hosts[:2]]
        until("a synchronous standby", lambda: has_synchronous_standby(databases), timeout=90)
        client = Client(databases)
        try:
            kill_leaders(store, databases)
            partition_primary(databases)
            seconds = kill_primary(store, databases)
        finally:
            client.stop()
        client.check(primary_of(databases))
    print(f"{kind}: PostgreSQL was writable again {seconds:.1f} s after its primary failed")


def kill_leaders(store, databases):
    """Checks that repeated leader failures in the store do not affect PostgreSQL."""
    primary = primary_of(databases)
    timeline = primary.timeline()
    for _ in range(KILLS):
        leader = store.leader()
        store.members[leader].kill()
        until("a new leader", lambda: store.leader() not in (None, leader), timeout=20)
        store.members[leader].start()
        until("the killed member to recover", lambda: store.is_healthy(leader), timeout=20)
    assert (primary_of(databases), primary.timeline()) == (primary, timeline)
    print(f"ok the timeline is unchanged after {KILLS} leader failures")


def partition_primary(databases):
    """Checks that a partitioned primary steps down before the standby is promoted, and later
    rejoins as a standby.
    """
    old = primary_of(databases)
    [new] = {*databases} - {old}
    start = time.monotonic()
    old.host.disconnect()
    until("the standby to replace the partitioned primary", new.is_writable, timeout=60)
    print(f"ok the standby replaced the partitioned primary after {time.monotonic() - start:.1f} s")
    old.host.connect()
    until("the old primary to rejoin as a standby", lambda: has_synchronous_standby(databases), timeout=90)
    print("ok the old primary rejoined as a standby")


def kill_primary(store, databases):
    """Kills the host that runs both the primary and the store's leader. Returns the seconds
    until the standby accepts a write.
    """
    old = primary_of(databases)
    [new] = {*databases} - {old}
    store.move_leader(old.host)
    start = time.monotonic()
    old.host.fail()
    until("the standby to replace the failed primary", new.is_writable, timeout=35)
    return time.monotonic() - start


class Store:
    """Three etcd members, or two Little Raft members and a witness."""

    def __init__(self, kind, binary, hosts, cluster):
        command = [binary] if kind == "etcd" else [binary, "serve", "--initial-witnesses", "three"]
        self.hosts, self.members = hosts, dict(zip(hosts, cluster))
        self.witness = hosts[2] if kind == "ours" else None
        for host, member in self.members.items():
            member.client_url, member.peer_url = f"http://{host.address}:2379", f"http://{host.address}:2380"
        for host, member in self.members.items():
            member.start("ip", "netns", "exec", host.namespace, *command, *(["--witness"] if host is self.witness else []))
        until("a leader", self.leader, timeout=30)

    def ctl(self, host, *command):
        """Runs etcdctl and returns its output, which is empty on failure."""
        command = ["etcdctl", "--command-timeout=1s", f"--endpoints={host.address}:2379", *command]
        command = ["ip", "netns", "exec", self.hosts[2].namespace, "env", "ETCDCTL_API=3", *command]
        return subprocess.run(command, capture_output=True, text=True).stdout

    def status(self, host):
        """Returns the member's hexadecimal ID and whether it is the leader."""
        fields = self.ctl(host, "endpoint", "status").split(", ")
        return (fields[1], fields[4] == "true") if len(fields) > 4 else (None, False)

    def leader(self):
        return next((host for host in self.hosts if host is not self.witness and self.status(host)[1]), None)

    def is_healthy(self, host):
        return host is self.witness or "OK" in self.ctl(host, "put", "health", "")

    def move_leader(self, host):
        """Transfers leadership to the member on this host."""
        leader = self.leader()
        if leader is not host:
            self.ctl(leader, "move-leader", self.status(host)[0])
            until(f"{host.name} to become leader", lambda: self.leader() is host, timeout=10)


class Database:
    """PostgreSQL managed by Patroni, configured as in server/docs/patroni.md."""

    def __init__(self, host, directory):
        self.host = host
        self.directory = directory / f"postgresql-{host.name}"
        self.directory.mkdir()
        directory.chmod(0o755)
        shutil.chown(self.directory, "postgres", "postgres")
        settings = self.directory / "patroni.yml"
        settings.write_text(yaml.safe_dump(self.settings()))
        patroni = pathlib.Path(sys.executable).with_name("patroni")
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"]
        host.start(directory / f"patroni-{host.name}.log", *user, "env", f"HOME={self.directory}", patroni, settings)

    def settings(self):
        """Returns the settings from the guide, with temporary directories and passwordless local
        access.
        """
        guide = pathlib.Path("server/docs/patroni.md").read_text()
        settings = yaml.safe_load(re.search(r"```yaml\n(.*?)```", guide, re.DOTALL)[1])
        settings["name"] = self.host.name
        for part, key in itertools.product(("restapi", "postgresql"), ("listen", "connect_address")):
            settings[part][key] = settings[part][key].replace("10.0.0.1", self.host.address)
        postgresql = settings["postgresql"]
        postgresql["data_dir"] = str(self.directory / "data")
        # Do not log the errors from client writes to the standby, because those writes are expected
        # to fail.
        postgresql["parameters"] = {"unix_socket_directories": str(self.directory), "log_min_messages": "log"}
        postgresql["pg_hba"][0] = "local all postgres trust"
        return settings

    def connect(self):
        """Connects over the Unix socket, bypassing the simulated network."""
        connection = psycopg2.connect(host=str(self.directory), user="postgres", dbname="postgres", connect_timeout=5)
        connection.autocommit = True
        return connection

    def query(self, statement):
        with contextlib.closing(self.connect()) as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None

    def is_writable(self):
        try:
            self.query("CREATE TABLE IF NOT EXISTS probe (); INSERT INTO probe DEFAULT VALUES")
            return True
        except psycopg2.Error:
            return False

    def timeline(self):
        return self.query("SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)")


class Client:
    """Writes numbers continuously and watches for two simultaneous primaries."""

    def __init__(self, databases):
        self.databases = databases
        self.acknowledged, self.split_brain_times = [], []
        self.stopping = threading.Event()
        primary_of(databases).query("CREATE TABLE numbers (number bigint)")
        self.threads = [threading.Thread(target=work, daemon=True) for work in (self.write, self.monitor)]
        for thread in self.threads:
            thread.start()

    def write(self):
        connection = None
        for number in itertools.count():
            if self.stopping.wait(0.02):
                return
            for database in self.databases:
                try:
                    connection = connection or database.connect()
                    connection.cursor().execute("INSERT INTO numbers VALUES (%s)", [number])
                    self.acknowledged.append(number)
                    break
                except psycopg2.Error:
                    connection = None

    def monitor(self):
        """Detects split brain: the first database is primary both before and after the second
        one is.
        """
        first, second = (Role(database) for database in self.databases)
        while not self.stopping.wait(0.05):
            if first.is_primary() and second.is_primary() and first.is_primary():
                self.split_brain_times.append(time.time())

    def stop(self):
        assert self.stopping.is_set() or all(thread.is_alive() for thread in self.threads), "a client thread failed"
        self.stopping.set()
        for thread in self.threads:
            thread.join(30)

    def check(self, primary):
        assert not self.split_brain_times, f"two primaries were observed {len(self.split_brain_times)} times"
        stored = primary.query("SELECT array_agg(number) FROM numbers")
        lost = {*self.acknowledged} - {*stored}
        assert not lost, f"acknowledged rows were lost: {sorted(lost)}"
        print(f"ok there was one primary at a time, and none of {len(self.acknowledged)} acknowledged rows was lost")


class Role:
    """Polls the role of one database."""

    def __init__(self, database):
        self.database, self.connection = database, None

    def is_primary(self):
        try:
            self.connection = self.connection or self.database.connect()
            cursor = self.connection.cursor()
            cursor.execute("SELECT NOT pg_is_in_recovery()")
            return cursor.fetchone()[0]
        except psycopg2.Error:
            self.connection = None
            return False


def primary_of(databases):
    return next(database for database in databases if Role(database).is_primary())


def has_synchronous_standby(databases):
    """Returns whether Patroni on the primary's host reports a synchronous standby."""
    for host in (database.host for database in databases if Role(database).is_primary()):
        curl = ["curl", "--silent", "--max-time", "2", f"http://{host.address}:8008/cluster"]
        response = subprocess.run(["ip", "netns", "exec", host.namespace, *curl], capture_output=True).stdout
        members = json.loads(response or "{}").get("members", [])
        return sorted((member["role"], member["state"]) for member in members) == [
            ("leader", "running"),
            ("sync_standby", "streaming"),
        ]
    return False


signal.alarm(900)
main(*sys.argv[1:])
