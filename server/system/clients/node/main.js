// Tests a running cluster with the npm package etcd3. The arguments are the endpoints.
const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const { Etcd3, EtcdLockFailedError, isRecoverableError } = require("etcd3");

async function main(endpoints) {
  const client = new Etcd3({ hosts: endpoints, dialTimeout: 3000 });
  await keysAndTransactions(client);
  await watchThroughKilledLeader(client);
  await oneHoldsTheLock(client);
  await nextCandidateLeads(client);
  await leaseKeepsKey(client);
  client.close();
  console.log("etcd3: all checks passed");
}

async function keysAndTransactions(client) {
  await client.put("node/fruit").value("red");
  const eat = () =>
    client
      .if("node/fruit", "Value", "==", "red")
      .then(client.put("node/fruit").value("eaten"))
      .else(client.get("node/fruit"))
      .commit();
  assert((await eat()).succeeded);
  const again = await eat();
  assert(!again.succeeded);
  assert.equal(again.responses[0].response_range.kvs[0].value, "eaten");
  assert.deepEqual(await client.getAll().prefix("node/fruit").strings(), { "node/fruit": "eaten" });
  console.log("ok keys and transactions");
}

// Increments a counter until a new leader is elected, and then 20 more times. The version of the
// counter's key serves as the sequence number of each watch event.
async function watchThroughKilledLeader(client) {
  const { header: before } = await client.delete().key("node/counter");
  const seen = [];
  const watcher = await client
    .watch()
    .key("node/counter")
    .startRevision(String(Number(before.revision) + 1))
    .create();
  watcher.on("put", (kv) => seen.push(Number(kv.version)));
  console.log("waiting for another leader");
  for (let further = 0; further < 20; await sleep(20)) {
    try {
      // A failed put may still have been applied, in which case it also produces an event.
      const { header } = await client.put("node/counter").value(further);
      further += Number(header.raft_term) > Number(before.raft_term);
    } catch (error) {
      assert(isRecoverableError(error), error);
    }
  }
  const end = (await client.get("node/counter").exec()).kvs[0];
  while (seen.length < Number(end.version)) await sleep(20);
  assert.deepEqual(seen, Array.from(seen, (_, index) => index + 1));
  await watcher.cancel();
  console.log("ok a watch survives leader failover");
}

async function oneHoldsTheLock(client) {
  const locked = (inside) => client.lock("node/lock").ttl(5).do(inside);
  await locked(() => assert.rejects(locked(() => {}), EtcdLockFailedError));
  await locked(() => {});
  console.log("ok the lock is exclusive");
}

async function nextCandidateLeads(client) {
  const election = client.election("node", 5);
  const first = await election.campaign("first").wait();
  const second = election.campaign("second");
  const elected = second.wait();
  assert.equal(await election.leader(), "first");
  await first.resign();
  await elected;
  assert.equal(await election.leader(), "second");
  await second.resign();
  console.log("ok the next candidate is elected");
}

async function leaseKeepsKey(client) {
  const lease = client.lease(4);
  await lease.put("node/session").value("here");
  await sleep(8000);
  assert.equal(await client.get("node/session"), "here");
  lease.release(); // Stop renewing the lease.
  while (await client.get("node/session")) await sleep(100);
  console.log("ok a key is deleted only when its lease expires");
}

setTimeout(() => {
  console.error("timed out after 100 s");
  process.exit(1);
}, 100_000).unref();
main(process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exit(1);
});
