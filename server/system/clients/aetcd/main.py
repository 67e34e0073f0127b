"""Tests a running cluster with the Python package aetcd. The arguments are the endpoints."""

import asyncio
import sys

import aetcd


async def main(endpoints):
    client = await connect(endpoints)
    await keys_and_transactions(client)
    await watch_through_killed_leader(endpoints)
    client = await connect(endpoints)
    await one_holds_the_lock(endpoints)
    await next_candidate_leads(client)
    await lease_keeps_key(client)
    print("aetcd: all checks passed")


async def connect(endpoints):
    """Connects to the first endpoint that accepts a write. An aetcd client supports only one
    endpoint.
    """
    while True:
        for endpoint in endpoints:
            host, port = endpoint.split(":")
            client = aetcd.Client(host, int(port), timeout=3)
            try:
                await client.put(b"aetcd/hello", b"")
                return client
            except aetcd.ClientError:
                await client.close()
        await asyncio.sleep(0.1)


async def keys_and_transactions(client):
    await client.put(b"aetcd/fruit", b"red")
    eat = {
        "compare": [client.transactions.value(b"aetcd/fruit") == b"red"],
        "success": [client.transactions.put(b"aetcd/fruit", b"eaten")],
        "failure": [client.transactions.get(b"aetcd/fruit")],
    }
    succeeded, _ = await client.transaction(**eat)
    assert succeeded
    succeeded, [[(value, _)]] = await client.transaction(**eat)
    assert (succeeded, value) == (False, b"eaten")
    assert (await client.delete_prefix(b"aetcd/fruit")).deleted == 1
    print("ok keys and transactions")


async def watch_through_killed_leader(endpoints):
    """Increments a counter until a new leader is elected, and 20 more times. The key's version
    numbers the events.
    """
    client = await connect(endpoints)
    await client.put(b"aetcd/counter", b"")
    before = (await client.delete(b"aetcd/counter")).header
    seen = []
    watch = asyncio.create_task(append_versions(endpoints, before.revision + 1, seen))
    print("waiting for another leader", flush=True)
    further = 0
    while further < 20:
        try:
            # A failed put may still have been applied, in which case it also produces an event.
            put = await client.put(b"aetcd/counter", str(further).encode())
            further += put.header.raft_term > before.raft_term
        except aetcd.ClientError:
            client = await connect(endpoints)
        await asyncio.sleep(0.02)
    end = await client.get(b"aetcd/counter")
    while len(seen) < end.version and not watch.done():
        await asyncio.sleep(0.02)
    assert seen == list(range(1, end.version + 1)), seen
    watch.cancel()
    print("ok a watch survives leader failover")


async def append_versions(endpoints, revision, seen):
    """Watches the counter from `revision`, resuming on another member if the connection breaks."""
    while True:
        client = await connect(endpoints)
        try:
            async for event in await client.watch(b"aetcd/counter", start_revision=revision):
                seen.append(event.kv.version)
                revision = event.kv.mod_revision + 1
        except aetcd.ClientError:
            await client.close()


async def one_holds_the_lock(endpoints):
    """Three clients increment a counter with a read and a write, which would lose updates
    without the lock.
    """

    async def count():
        client = await connect(endpoints)
        for _ in range(3):
            lock = client.lock(b"aetcd/lock", ttl=5)
            assert await lock.acquire(timeout=30)
            total = int((await client.get(b"aetcd/total")).value)
            await client.put(b"aetcd/total", str(total + 1).encode())
            assert await lock.release()

    client = await connect(endpoints)
    await client.put(b"aetcd/total", b"0")
    await asyncio.gather(count(), count(), count())
    assert (await client.get(b"aetcd/total")).value == b"9"
    print("ok the lock is exclusive")


async def next_candidate_leads(client):
    """The client that creates the key is the leader. Once its lease ends, the next one can
    create it.
    """

    async def campaign(name):
        lease = await client.lease(5)
        elected, _ = await client.transaction(
            compare=[client.transactions.create(b"aetcd/leader") == 0],
            success=[client.transactions.put(b"aetcd/leader", name, lease)],
            failure=[],
        )
        return elected, lease

    elected, lease = await campaign(b"first")
    assert elected
    elected, _ = await campaign(b"second")
    assert not elected
    leader = await client.get(b"aetcd/leader")
    gone = asyncio.create_task(
        client.watch_once(b"aetcd/leader", timeout=30, start_revision=leader.mod_revision + 1)
    )
    await lease.revoke()
    assert (await gone).kind == aetcd.EventKind.DELETE
    elected, lease = await campaign(b"second")
    assert elected
    assert (await client.get(b"aetcd/leader")).value == b"second"
    await lease.revoke()
    print("ok the next candidate is elected")


async def lease_keeps_key(client):
    lease = await client.lease(4)
    await client.put(b"aetcd/session", b"here", lease)
    for _ in range(8):
        assert (await lease.refresh()).TTL == lease.ttl
        await asyncio.sleep(lease.ttl / 4)
    assert (await client.get(b"aetcd/session")).value == b"here"
    while await client.get(b"aetcd/session"):
        await asyncio.sleep(0.1)
    print("ok a key is deleted only when its lease expires")


asyncio.run(asyncio.wait_for(main(sys.argv[1:]), timeout=100))
