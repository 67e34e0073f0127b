// Each replica's state, log and controls.

import { html } from './dashboard/preact.js';
import { Log, StageLegend } from './dashboard/logs.js';
import { Command, useActions } from './actions.js';
import { isCut, pairsOf } from './network.js';

/** The logs have room for at least this many entries, so that the boxes keep their size. */
const COLUMNS_MIN = 6;

export function Replicas({ cluster }) {
  const size = Math.max(COLUMNS_MIN, ...cluster.replicas.map(({ log }) => log.written));
  return html`
    <section class="panel" aria-labelledby="replicas">
      <h2 id="replicas">Replicas and their logs</h2>
      <div class="logs">
        ${cluster.replicas.map(replica => html`<${Replica} key=${replica.id} ...${{ replica, cluster, size }} />`)}
      </div>
      <details><summary>What the boxes, bars and buttons mean</summary><${Legend} cluster=${cluster} /></details>
    </section>`;
}

function Replica({ replica, cluster, size }) {
  const { id, state, role, term, vote, isDiskHung, snapshot, entries, log } = replica;
  const links = pairsOf(cluster).filter(pair => pair.includes(id));
  const isIsolated = links.every(pair => isCut(cluster, pair));
  const facts = [role === 'learner' && 'not a voter', `term ${term}`, vote && `voted for ${vote}`, `commit index ${log.committed}`];
  const faults = [isIsolated && 'isolated', isDiskHung && 'disk stalled'];
  return html`
    <section class="replica ${state ?? 'down'}" aria-label="Replica ${id}" style="--columns:${size}">
      <p>
        <b>Replica ${id}</b> <span class="state">${state ?? 'down'}</span> <span class="note">${facts.filter(Boolean).join(', ')}</span>
        ${' '}<span class="faults">${faults.filter(Boolean).join(', ')}</span>
      </p>
      <div class="entries">
        ${snapshot > 0 && html`<span class="entry" style="grid-column:span ${snapshot}"><b>snapshot</b> up to ${snapshot}</span>`}
        ${entries.map(entry => html`<span class="entry term-${entry.term % 5}"><b>${entry.index}@${entry.term}</b> ${entry.content}</span>`)}
      </div>
      <${Log} log=${log} range=${{ from: 1, size }} />
      <${Controls} replica=${replica} isIsolated=${isIsolated} />
    </section>`;
}

/** Each button toggles in place between an action and its opposite, so that it keeps the focus. */
function Controls({ replica: { id, state, isDiskHung }, isIsolated }) {
  const { session: { exercise, steps } } = useActions();
  const nextNumber = verb => [...exercise.setup, ...steps].filter(step => step.startsWith(verb)).length + 1;
  const controls = [
    state === 'leader' ? ['Heartbeat', `heartbeat ${id}`] : ['Time out', `timeout ${id}`, !state],
    ['Write', `propose ${id} "x=${nextNumber('propose')}"`, !state],
    ['Read', `read ${id} r${nextNumber('read')}`, !state],
    state ? ['Crash', `crash ${id}`] : ['Restart', `restart ${id}`],
    isIsolated ? ['Reconnect', `heal ${id}`] : ['Isolate', `cut ${id}`],
    isDiskHung ? ['Resume disk', `unhang ${id}`] : ['Stall disk', `hang ${id}`],
  ];
  return html`
    <span class="buttons actions">
      ${controls.map(([label, command, isDisabled]) => html`<${Command} command=${command} isDisabled=${isDisabled} aria-label="${label}, replica ${id}">${label}<//>`)}
    </span>`;
}

const meanings = {
  'Time out': 'So much time passes without a message from the leader that no follower waits for it any longer, and this replica is the first to start an election. If its term is out of date, the first attempt only updates the term.',
  Heartbeat: 'The leader contacts all followers, reports its commit index, and detects missing entries. It steps down after several heartbeats without replies.',
  'Write, Read': 'A client sends a request to the replica. A follower passes it on to the leader.',
  Crash: 'The replica stops, and loses everything that is not synced to its disk, which can include its latest commit index. The messages that it has sent stay in flight.',
  Isolate: 'Cuts all links of the replica, and drops the messages on them.',
  'Stall disk': 'Writes are not synced until you resume the disk. Otherwise, they are synced immediately. A replica with unsynced writes starts no election.',
};

function Legend({ cluster }) {
  const all = cluster.replicas.filter(({ role }) => role === 'voter').length;
  return html`
    <p class="note">
      Each box is a log entry. <b>3@2</b> is the entry with index 3, created by the leader of term 2, and <b>0@0</b> stands for an empty log. A <b>no-op</b> is the empty entry
      with which each leader begins its term. The bar under a log shows how far each entry has progressed.
    </p>
    <${StageLegend} health=${{ all, needed: Math.floor(all / 2) + 1 }} />
    <dl class="meanings">${Object.entries(meanings).map(([label, meaning]) => html`<dt>${label}</dt><dd>${meaning}</dd>`)}</dl>`;
}
