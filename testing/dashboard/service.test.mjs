// The dashboard of the service example, which stands for a user's own state machine.

import assert from 'node:assert/strict';
import { after, before, test as nodeTest } from 'node:test';
import { heading, openBrowser, openPage, recordTexts } from './browser.mjs';
import { IDS, Service, TOKEN, run } from './programs.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

const test = (name, body) => nodeTest(name, { timeout: 240_000 }, body);
const open = (t, service, id) => openPage(t, browser, service.dashboard(id), { httpCredentials: { username: 'anyone', password: TOKEN } });
const others = id => IDS.filter(other => other !== id);
const leaderOn = async page => Number(await page.locator('tr.leader th').innerText());
const currentRow = page => page.locator('.majority [aria-current]').allInnerTexts();

/** Starts a cluster, and opens the dashboard of a follower once the cluster is healthy. */
async function startHealthy(t) {
  const service = await Service.start(t);
  const page = await open(t, service, 1);
  await heading(page, 'Healthy:');
  const leader = await leaderOn(page);
  const [own, follower] = others(leader);
  await page.goto(service.dashboard(own));
  await heading(page, 'Healthy:');
  // A replica's log is shown only if its own dashboard has reported it.
  await page.locator('td.log .strip').nth(2).waitFor();
  return { service, page, leader, own, follower };
}

/** Enough entries that a lag or a throughput that includes all of them stands out. */
const ENTRIES = 1200;
const writeMany = (service, id) => Promise.all(Array.from({ length: 40 }, async () => {
  for (let count = 0; count < ENTRIES / 40; count += 1) await service.write(id);
}));

test('the dashboard merges all replicas, explains a failover and shows no user data', async t => {
  const { service, page, leader, own } = await startHealthy(t);
  assert.equal(await page.getByRole('button', { name: /^Kill/ }).count(), 0);
  await service.write(own, { Register: { name: 'a-secret', address: '127.0.0.1:8001' } });
  await service.kill(leader);
  await heading(page, '1 of 3 is unreachable: writes continue');
  await page.getByRole('region', { name: /^Why the leader changed from/ }).getByText('started an election').first().waitFor();
  assert.doesNotMatch(await page.content(), /a-secret|a-token/);
});

test('the page for a wrong password explains what to enter', async t => {
  const service = await Service.start(t);
  const page = await openPage(t, browser, 'about:blank', { httpCredentials: { username: TOKEN, password: '' } });
  assert.equal((await page.goto(service.dashboard(1))).status(), 401);
  assert.match(await page.locator('body').innerText(), /token as the password/);
});

test('the page agrees with the tool while a follower is cut off, and afterward', async t => {
  const { service, page, own, follower } = await startHealthy(t);
  service.setCutOff(follower, true);
  await heading(page, '1 of 3 is unreachable: writes continue. Another failure will block writes.');
  await page.getByText(`Replica ${follower} is running, but has no contact with the leader.`).waitFor();
  assert.equal(await service.tool(own, 'status'), 1);
  service.setCutOff(follower, false);
  await heading(page, 'Healthy:');
  while (await service.tool(own, 'status') !== 0);
});

test('a cluster with two replicas cut off is not called writable', async t => {
  const { service, page, own, follower } = await startHealthy(t);
  for (const id of [own, follower]) service.setCutOff(id, true);
  await heading(page, 'No leader: 3 of 3 online. Writes are blocked');
  assert.deepEqual(await currentRow(page), []);
});

// The state machine of the service example cannot fail.
test('a cluster in which no replica can apply is not called writable', async t => {
  const page = await openPage(t, browser, await run(t, 'examples/failing_apply'));
  await page.getByText('cannot apply a command').nth(2).waitFor();
  assert.deepEqual(await currentRow(page), []);
  await heading(page, /Writes are blocked/);
});

test('peers whose dashboards cannot be read are neither failed nor healthy', async t => {
  const { service, page, own } = await startHealthy(t);
  for (const id of others(own)) {
    await service.kill(id);
    await service.start(id, 'another-token');
  }
  await service.write(own);
  await heading(page, /is the leader, and writes continue\. The health of 2 of 3 is unknown/);
});

test('a replica that reaches no other does not claim that their writes are blocked', async t => {
  const { service, page, own } = await startHealthy(t);
  service.setCutOff(own, true);
  for (const id of others(own)) {
    await service.kill(id);
    await service.start(id, 'another-token');
  }
  await service.write(others(own)[0]);
  await heading(page, 'Writes are blocked, unless the others can reach each other');
});

test('a leader change is not blamed on an earlier pause of a follower', async t => {
  const { service, page, own, follower } = await startHealthy(t);
  service.signal(follower, 'SIGSTOP');
  await page.getByText(`Replica ${follower} has not responded`).waitFor();
  service.signal(follower, 'SIGCONT');
  await heading(page, 'Healthy:');
  // A follower that is cut off starts elections, whereas one that was paused may not.
  service.setCutOff(own, true);
  await page.getByRole('list', { name: 'Events' }).getByText(`Replica ${own} started an election: no message from`).first().waitFor();
  service.setCutOff(own, false);
  await service.write(own);
  await heading(page, 'Healthy:');

  const leader = await leaderOn(page);
  const killedAt = Date.now();
  await service.kill(leader);
  await heading(page, `Why the leader changed from replica ${leader} to`);
  const times = await page.locator('.change time').allInnerTexts();
  for (const time of times) assert.ok(secondsFrom(killedAt, time) >= 0, `${time} precedes the failure`);
  const successor = await leaderOn(page);
  assert.deepEqual(new Set(await page.locator('.change b').allInnerTexts()), new Set([`Replica ${successor}`]));
});

/** Returns the whole seconds from a timestamp to a time of day that is less than 12 hours away. */
function secondsFrom(timestamp, time) {
  const seconds = text => text.split(':').reduce((sum, part) => sum * 60 + Number(part), 0);
  const day = 86400;
  return ((seconds(time) - seconds(new Date(timestamp).toTimeString().slice(0, 8)) + 1.5 * day) % day) - day / 2;
}

test('a page that is opened later shows when a replica has stopped responding', async t => {
  const { service, page, own, follower } = await startHealthy(t);
  const silence = page.getByText(`Replica ${follower} has not responded since`);
  const startedAt = Date.now();
  await service.kill(follower);
  await silence.waitFor();
  const noticedAt = Date.now();
  await page.goto('about:blank');
  await page.waitForFunction(time => Date.now() > time, noticedAt + 3000);
  await page.goto(service.dashboard(own));
  await heading(page, '1 of 3 is unreachable');
  const [since] = (await silence.innerText()).match(/\d\d:\d\d:\d\d/);
  assert.ok(secondsFrom(startedAt, since) >= -1 && secondsFrom(noticedAt, since) <= 1, since);
});

test('no follower is behind by the whole log after an election', async t => {
  const { service, page, leader, own } = await startHealthy(t);
  await writeMany(service, own);
  await page.getByText('up to date').nth(1).waitFor();
  const texts = await recordTexts(page, 'td.behind, .link, .verdict li');
  await service.kill(leader);
  await heading(page, '1 of 3 is unreachable: writes continue');
  await page.getByRole('region', { name: /^Why the leader changed from/ }).getByRole('button').last().click();
  await page.getByText('Viewing history').waitFor();
  assert.deepEqual((await texts()).filter(text => /\d,\d{3} (entries )?behind/.test(text)), []);
});

test('a restart causes no spike in the throughput', async t => {
  const { service, page, own, follower } = await startHealthy(t);
  const throughput = '.plots figure:first-child b';
  const idle = () => page.locator(throughput, { hasText: /^0$/ }).waitFor();
  await service.kill(follower);
  await Promise.all([writeMany(service, own), page.locator(throughput, { hasText: /[1-9]/ }).waitFor()]);
  await idle();
  const texts = await recordTexts(page, throughput);
  await service.start(follower);
  while (await service.tool(own, 'move-leader', follower) !== 0);
  await page.locator('tr.leader th', { hasText: String(follower) }).waitFor();
  // A replica measures for a second, and the page then takes up to a second to show the result.
  await page.waitForFunction(time => Date.now() > time, Date.now() + 2500);
  await idle();
  assert.deepEqual((await texts()).filter(text => /\d{3}/.test(text)), []);
});
