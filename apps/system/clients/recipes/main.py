"""Common use cases with the Python package etcd3gw. apps/docs/recipes.md quotes this file."""

import sys
import time

import etcd3gw


def config_center(client):
    client.put("config/limit", "100")
    [(_, good)] = client.get("config/limit", metadata=True)
    good = int(good["mod_revision"])
    changes, stop = client.watch_prefix("config/", start_revision=good + 1)

    client.put("config/limit", "0")
    change = next(changes)["kv"]
    print(change["key"], "is now", change["value"])

    [old] = client.get("config/limit", revision=good)
    client.put("config/limit", old)
    stop()
    assert client.get("config/limit") == [b"100"]


def service_discovery(client):
    lease = client.lease(ttl=10)
    client.put("services/mail/one", "10.0.0.1:25", lease)

    for address, _ in client.get_prefix("services/mail/"):
        print("mail is at", address)
    lease.refresh()  # at least every 10 seconds, as long as the service works
    lease.revoke()
    assert client.get_prefix("services/mail/") == []


def lock(client):
    lock = client.lock("report", ttl=10)
    while not lock.acquire():
        time.sleep(1)
    print("nobody else writes the report")  # after 10 seconds, call lock.refresh() first
    lock.release()


def election(client):
    lease = client.lease(ttl=10)
    while not client.create("leader", "one", lease):
        time.sleep(1)
    print("the leader is", client.get("leader"))  # as long as it calls lease.refresh()
    lease.revoke()


host, port = sys.argv[1].split(":")
client = etcd3gw.client(host, int(port))
for use in [config_center, service_discovery, lock, election]:
    use(client)
