// The controls for the network: the pending messages, and the links.

import { html, useLayoutEffect, useRef } from './dashboard/preact.js';
import { Command } from './actions.js';

const shapes = {
  PreVote: 'M-6-5H6L0 7z',
  RequestVote: 'M0-7 7 0 0 7-7 0z',
  AppendEntries: 'M0-6a6 6 0 1 0 .01 0z',
  Heartbeat: 'M0-4a4 4 0 1 0 .01 0z',
  other: 'M-5-5h10v10h-10z',
};

/** Draws a message. The shape shows its type, and a reply is hollow. */
export function Shape({ text }) {
  const [type, outcome] = text.split(/[ ,]+/);
  const isReply = ['granted', 'rejected', 'ok', 'is'].includes(outcome);
  return html`<path class="shape ${type} ${isReply ? 'reply' : ''}" d=${shapes[type] ?? shapes.other} />`;
}

export function Messages({ messages }) {
  const section = useRef();
  // A step can remove the focused button, which would send a keyboard user back to the top of the page.
  const hadFocus = section.current?.contains(document.activeElement);
  useLayoutEffect(() => {
    if (hadFocus && document.activeElement === document.body) section.current.querySelector('button').focus({ preventScroll: true });
  });
  const isEmpty = messages.length === 0;
  return html`
    <section class="messages" aria-labelledby="messages" ref=${section}>
      <div class="head">
        <h2 id="messages">Messages in flight</h2>
        <span class="buttons">
          <${Command} command="deliver all" isDisabled=${isEmpty} title="Deliver these messages, but not the replies to them">Deliver all<//>
          <${Command} command="deliver all until idle" isDisabled=${isEmpty} title="Deliver these messages and all that follow from them">Deliver until idle<//>
        </span>
      </div>
      ${isEmpty ? html`<p class="note">None.</p>` : html`<ul>${messages.map(message => html`<${Message} ...${message} />`)}</ul>`}
    </section>`;
}

function Message({ from, to, number, text }) {
  const message = `${from}->${to} ${number}`;
  const name = `from ${from} to ${to}: ${text}`;
  return html`
    <li>
      <svg viewBox="-9 -9 18 18" aria-hidden="true"><${Shape} text=${text} /></svg>
      <span><b>${from} → ${to}</b> ${text}</span>
      <span class="buttons actions">
        <${Command} command="deliver ${message}" aria-label="Deliver ${name}">Deliver<//>
        <${Command} command="deliver ${message} kept" aria-label="Duplicate ${name}" title="Deliver a copy, and keep the message in flight">Duplicate<//>
        <${Command} command="drop ${message}" aria-label="Drop ${name}">Drop<//>
      </span>
    </li>`;
}

/** Returns each pair of replica IDs once. */
export const pairsOf = ({ replicas }) => replicas.flatMap(({ id }, index) => replicas.slice(index + 1).map(other => [id, other.id]));

export const isCut = ({ cut }, pair) => cut.some(link => link.every(id => pair.includes(id)));

export function Links({ cluster }) {
  return html`
    <section class="links" aria-labelledby="links">
      <h2 id="links">Links</h2>
      <p class="note">A link that is cut drops all messages in both directions, including those in flight.</p>
      <span class="buttons actions">
        ${pairsOf(cluster).map(([a, b]) => (isCut(cluster, [a, b])
          ? html`<${Command} command="heal ${a}-${b}">Heal ${a}–${b}<//>`
          : html`<${Command} command="cut ${a}-${b}">Cut ${a}–${b}<//>`))}
        <${Command} command="heal" isDisabled=${cluster.cut.length === 0}>Heal all<//>
      </span>
    </section>`;
}
