// The event timeline. Clicking an event shows the cluster at that time.

import { html, useMemo, useState } from './preact.js';
import { lastChange } from './changes.js';
import { clock } from './format.js';
import { KindMark, EventText } from './shared.js';
import { LongList } from './longlist.js';
import { useWords } from './words.js';

const kinds = ['election', 'members', 'data', 'trouble', 'remark'];

/** Lists the events, newest first. */
export function Timeline({ history, frame, selected, choose }) {
  const words = useWords();
  const [replica, setReplica] = useState('');
  const [kind, setKind] = useState('');
  const { events } = history;
  const shown = useMemo(() => {
    const matches = event => (!kind || event.kind === kind) && (!replica || (event.replica ?? 'group') === replica);
    const list = replica || kind ? events.filter(matches) : [...events];
    return list.reverse();
  }, [events, events.length, replica, kind]);
  const current = selected ? currentIndex(shown, frame, selected) : -1;
  const row = event => html`<${Sentence} event=${event} names=${history.names} />`;
  return html`
    <section class="timeline" aria-labelledby="happened">
      <${Change} ...${{ history, frame, choose }} />
      <div class="head">
        <h2 id="happened">${words.happened}</h2>
        <div class="filters">
          <${Filter} label=${words.byReplica} any=${words.anyReplica} value=${replica} change=${setReplica}
            options=${[...[...history.names].map(([id, name]) => [id, words.subject(name)]), ['group', words.wholeGroup]]} />
          <${Filter} label=${words.byKind} any=${words.anyKind} value=${kind} change=${setKind}
            options=${kinds.map(each => [each, words.kinds[each]])} />
        </div>
      </div>
      ${shown.length ? html`
        <${LongList} items=${shown} current=${current} row=${row} choose=${choose} label=${words.happened} />`
      : html`<p class="none">${events.length ? words.noMatch : words.nothing}</p>`}
    </section>`;
}

/**
 * Returns the index of the selected event if it belongs to `frame`, and otherwise that of the
 * newest event up to `frame`.
 */
function currentIndex(events, frame, selected) {
  if (selected?.frame === frame && events.includes(selected)) return events.indexOf(selected);
  return events.findIndex(event => event.frame.time <= frame.time);
}

function Sentence({ event, names }) {
  const words = useWords();
  return html`
    <time>${clock(event.time)}</time>
    <${KindMark} kind=${event.kind} />
    <span class="event-text"><span class="hidden">${words.kinds[event.kind]}: </span><${EventText} event=${event} names=${names} /></span>`;
}

function Filter({ label, any, value, change, options }) {
  return html`
    <select aria-label=${label} value=${value} onChange=${event => change(event.target.value)}>
      <option value="">${any}</option>
      ${options.map(([id, name]) => html`<option key=${id} value=${id} selected=${id === value}>${name}</option>`)}
    </select>`;
}

/** Explains the last leader change. */
function Change({ history, frame, choose }) {
  const words = useWords();
  const change = lastChange(history, frame);
  if (!change?.why.length) return null;
  const { before, after } = change;
  const previousLeader = before?.id === after?.id ? null : before?.name;
  const title = after ? words.leaderWhy(previousLeader, after.name) : words.noLeaderWhy;
  return html`
    <section class="change" aria-labelledby="change">
      <h2 id="change">${title}</h2>
      <ol>
        ${change.why.map(event => html`
          <li><button type="button" onClick=${() => choose(event)}><${Sentence} event=${event} names=${history.names} /></button></li>`)}
      </ol>
    </section>`;
}
