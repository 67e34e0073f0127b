"""Common use cases with the Python package etcd3gw. server/docs/recipes.md quotes this file."""

import base64
import sys
import time

import etcd3gw


def config_center(client):
    client.put("config/limit", "100")
    [(_, metadata)] = client.get("config/limit", metadata=True)
    revision = int(metadata["mod_revision"])
    changes, stop = client.watch_prefix("config/", start_revision=revision + 1)

    client.put("config/limit", "0")
    change = next(changes)["kv"]
    print(change["key"], "is now", change["value"])

    [old] = client.get("config/limit", revision=revision)
    client.put("config/limit", old)
    stop()
    assert client.get("config/limit") == [b"100"]


def service_discovery(client):
    lease = client.lease(ttl=10)
    client.put("services/mail/one", "10.0.0.1:25", lease)

    for address, _ in client.get_prefix("services/mail/"):
        print("mail is at", address)
    # Repeat this every 3 seconds, a third of the TTL, while the service is healthy.
    if lease.refresh() <= 0:
        sys.exit("the lease has expired")
    lease.revoke()
    assert client.get_prefix("services/mail/") == []


def lock(client):
    def encode(text):
        return base64.b64encode(text.encode()).decode()

    lock = client.lock("report", ttl=10)
    while not lock.acquire():
        time.sleep(1)
    # During longer work, call lock.refresh() every 3 seconds.
    key, owner = encode(lock.key), encode(lock.uuid)
    is_owner = {"key": key, "target": "VALUE", "result": "EQUAL", "value": owner}
    write = {"request_put": {"key": encode("daily-report"), "value": encode("done")}}
    if not client.transaction({"compare": [is_owner], "success": [write]}).get("succeeded"):
        sys.exit("the lock was lost")
    print("wrote the report")
    lock.release()


def election(client):
    lease = client.lease(ttl=10)
    while not client.create("leader", "one", lease):
        time.sleep(1)
    print("the leader is", client.get("leader"))  # call lease.refresh() every 3 seconds
    lease.revoke()


host, port = sys.argv[1].split(":")
client = etcd3gw.client(host, int(port))
for use in [config_center, service_discovery, lock, election]:
    use(client)
