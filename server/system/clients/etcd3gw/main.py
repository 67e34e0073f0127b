"""Tests a running cluster through its JSON gateway with the Python package etcd3gw. The
arguments are the endpoints.
"""

import base64
import signal
import sys
import threading
import time

import etcd3gw
from etcd3gw.exceptions import Etcd3Exception


def main(endpoints):
    keys_and_transactions(connect(endpoints))
    watch_through_killed_leader(endpoints)
    client = connect(endpoints)
    one_holds_the_lock(client)
    next_candidate_leads(client)
    lease_keeps_key(client)
    print("etcd3gw: all checks passed")


def connect(endpoints):
    """Connects to the first endpoint that accepts a write. An etcd3gw client supports only one
    endpoint.
    """
    while True:
        for endpoint in endpoints:
            host, port = endpoint.split(":")
            client = etcd3gw.client(host, int(port), timeout=3)
            try:
                client.put("etcd3gw/hello", "")
                return client
            except Etcd3Exception:
                time.sleep(0.1)


def keys_and_transactions(client):
    client.delete("etcd3gw/fruit")
    assert client.create("etcd3gw/fruit", "red")
    assert not client.create("etcd3gw/fruit", "green")
    assert client.replace("etcd3gw/fruit", "red", "eaten")
    [(value, fruit)] = client.get_prefix("etcd3gw/fruit")
    assert (value, fruit["key"], fruit["version"]) == (b"eaten", b"etcd3gw/fruit", "2")
    print("ok keys and transactions")


def watch_through_killed_leader(endpoints):
    """Increments a counter until a new leader is elected, and 20 more times. The key's version
    numbers the events.
    """
    client = connect(endpoints)
    client.delete("etcd3gw/counter")
    client.put("etcd3gw/counter", "")
    [(_, first)] = client.get("etcd3gw/counter", metadata=True)
    term = int(client.status()["raftTerm"])
    seen = []
    stop = threading.Event()
    watch = threading.Thread(
        target=append_versions, args=(endpoints, int(first["mod_revision"]), seen, stop), daemon=True
    )
    watch.start()
    print("waiting for another leader", flush=True)
    further = 0
    while further < 20:
        try:
            # A failed put may still have been applied, in which case it also produces an event.
            client.put("etcd3gw/counter", str(further))
            further += int(client.status()["raftTerm"]) > term
        except Etcd3Exception:
            client = connect(endpoints)
        time.sleep(0.02)
    [(_, end)] = client.get("etcd3gw/counter", metadata=True)
    while len(seen) < int(end["version"]):
        time.sleep(0.02)
    stop.set()
    assert seen == list(range(1, int(end["version"]) + 1)), seen
    print("ok a watch survives leader failover")


def append_versions(endpoints, revision, seen, stop):
    """Watches the counter from `revision`, one event at a time, resuming on another member if
    the connection breaks.
    """
    client = connect(endpoints)
    while not stop.is_set():
        try:
            event = client.watch_once("etcd3gw/counter", timeout=2, start_revision=revision)
            seen.append(int(event["kv"]["version"]))
            revision = int(event["kv"]["mod_revision"]) + 1
        except (Etcd3Exception, OSError):
            client = connect(endpoints)


def one_holds_the_lock(client):
    first, second, third = (client.lock("etcd3gw", ttl=5) for _ in range(3))
    assert [first.acquire(), second.acquire(), third.acquire()] == [True, False, False]
    assert first.is_acquired() and not second.is_acquired()
    assert first.release()
    assert second.acquire()
    assert not first.release() and second.release()
    print("ok the lock is exclusive")


def next_candidate_leads(client):
    """Uses the server's election service through raw requests, because etcd3gw has no election
    API.
    """
    name = base64.b64encode(b"etcd3gw/election").decode()

    def campaign(value):
        value = base64.b64encode(value).decode()
        lease = client.lease(5)
        return client.post(client.get_url("/election/campaign"), json={"name": name, "value": value, "lease": lease.id})

    def leader():
        return base64.b64decode(client.post(client.get_url("/election/leader"), json={"name": name})["kv"]["value"])

    first = campaign(b"first")["leader"]
    assert leader() == b"first"
    elected = []
    second = threading.Thread(target=lambda: elected.append(campaign(b"second")["leader"]))
    second.start()
    client.post(client.get_url("/election/resign"), json={"leader": first})
    second.join()
    assert leader() == b"second"
    client.post(client.get_url("/election/resign"), json={"leader": elected[0]})
    print("ok the next candidate is elected")


def lease_keeps_key(client):
    lease = client.lease(4)
    client.put("etcd3gw/session", "here", lease)
    for _ in range(8):
        assert lease.refresh() == 4
        time.sleep(1)
    assert client.get("etcd3gw/session") == [b"here"]
    while client.get("etcd3gw/session"):
        time.sleep(0.1)
    assert lease.ttl() == -1
    print("ok a key is deleted only when its lease expires")


signal.alarm(100)
main(sys.argv[1:])
