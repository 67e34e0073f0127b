// The cluster diagram: replicas in a ring, and the leader's links. The playground uses it too.

import { html, useRef } from './preact.js';
import { number, short, shortNames } from './format.js';
import { leaderOf, termOf } from './history.js';
import { useWidth } from './shared.js';
import { useWords } from './words.js';

/** Below this width, the diagram is compact and omits details that the table also shows. */
const WIDE = 420;

export function Ring({ frame, hidesTimer }) {
  const words = useWords();
  const box = useRef();
  const width = useWidth(box);
  const leader = leaderOf(frame);
  const layout = width ? layoutIn(width, frame.replicas.map(({ id, name }) => ({ id, name: words.subject(name) }))) : null;
  return html`
    <figure class="ring" ref=${box}>
      ${layout && html`
        <svg width=${width} height=${layout.height} role="img" aria-label=${words.drawing}>
          ${leader && frame.replicas.filter(to => to !== leader && to.condition !== 'unknown').map(to => html`
            <${Link} key=${to.id} leader=${leader} to=${to} layout=${layout} />`)}
          ${frame.replicas.map(replica => html`
            <${Node} key=${replica.id} replica=${replica} layout=${layout} hidesTimer=${hidesTimer} />`)}
        </svg>`}
      <figcaption>
        <p>${words.termLegend}</p>
        ${!hidesTimer && frame.replicas.some(({ timer }) => timer) && html`<p>${words.ringLegend}</p>`}
      </figcaption>
    </figure>`;
}

/** Computes the layout, including each replica's position by ID. */
export function layoutIn(width, replicas, fixedHeight) {
  const wide = width >= WIDE;
  const radius = wide ? 32 : 23;
  const label = 48;
  const many = replicas.length > 5;
  const height = fixedHeight ?? (wide ? (many ? 480 : 400) : (many ? 430 : 310));
  const across = Math.min(width / 2 - (wide ? 90 : 48), 260);
  const top = radius + label;
  const maxLength = wide ? 20 : 12;
  const names = shortNames(replicas.map(({ name }) => name), maxLength);
  // Counterclockwise, so that the second of three replicas is to the left of the third.
  const angles = replicas.map((_, at) => -(at / replicas.length) * 2 * Math.PI - Math.PI / 2);
  // With an odd number of replicas, none is at the very bottom of the ring, so stretch the ring to
  // fill the height.
  const lowest = Math.max(...angles.map(Math.sin));
  const step = (height - 2 * top) / (1 + lowest || 1);
  const places = new Map(replicas.map(({ id }, at) => {
    const x = width / 2 + across * Math.cos(angles[at]);
    const y = top + step * (1 + Math.sin(angles[at]));
    return [id, { x, y, up: Math.sin(angles[at]) < -0.01, name: names[at] }];
  }));
  return { places, radius, height, wide, labelled: replicas.length <= (wide ? 5 : 3) };
}

/** Draws a replica. `hidesTimer` hides the animated election timer. */
export function Node({ replica, layout, hidesTimer }) {
  const words = useWords();
  const { x, y, up, name } = layout.places.get(replica.id);
  const { radius } = layout;
  const isRunning = replica.condition === 'runs';
  const state = isRunning ? words.states[replica.state] : words.conditions[replica.condition];
  const role = words.roles[replica.role];
  const detail = role && replica.role !== 'voter' ? `${role}${isRunning ? '' : ` · ${state}`}` : state;
  const first = up ? -radius - 27 : radius + 22;
  return html`
    <g class="node ${isRunning ? replica.state : replica.condition} ${replica.role}" transform="translate(${x} ${y})">
      <title>${replica.name}: ${detail}, ${words.term} ${termOf(replica)}</title>
      <circle class="body" r=${radius} />
      ${isRunning && replica.timer && !hidesTimer && html`<${TimerArc} timer=${replica.timer} radius=${radius + 5} />`}
      ${!isRunning && replica.condition !== 'unknown' && html`<path class="strike" d="M${-radius * 0.7} ${radius * 0.7}L${radius * 0.7} ${-radius * 0.7}" />`}
      <text class="small" y=${-radius * 0.3}>${words.term}</text>
      <text class="number" y=${radius * 0.42}>${termOf(replica)}</text>
      <text class="name halo" y=${first}>${name}</text>
      <text class="detail halo" y=${first + 16}>${detail}</text>
    </g>`;
}

function TimerArc({ timer, radius }) {
  const fraction = Math.min(1, timer.elapsed / timer.timeout) || 0;
  return html`
    <circle class="track" r=${radius} />
    <circle class="timer" r=${radius} pathLength="1" transform="rotate(-90)" stroke-dasharray="${fraction} 2" />`;
}

/** Estimates the width of a text. Chinese characters are full-width. */
const widthOf = text => [...text].reduce((sum, character) => sum + (character > '\u2e80' ? 13 : 7), 0);

/**
 * Draws the link from the leader to another replica, which appears broken if that replica is not
 * responding.
 */
function Link({ leader, to, layout }) {
  const words = useWords();
  const follower = leader.followers?.find(({ id }) => id === to.id);
  const from = layout.places.get(leader.id);
  const end = layout.places.get(to.id);
  const kind = follower ? (follower.needs_snapshot ? 'snapshot' : '') : 'broken';
  const facts = follower && [
    follower.round_trip != null && short(follower.round_trip, words.units),
    follower.needs_snapshot ? words.snapshot : follower.lag > 0 && words.behindShort(number(follower.lag)),
  ].filter(Boolean);
  const boxWidth = Math.max(0, ...(facts || []).map(widthOf)) + 8;
  // Place labels slightly closer to the follower, so that labels on adjacent links do not overlap.
  const x = from.x + (end.x - from.x) * 0.56;
  const y = from.y + (end.y - from.y) * 0.56;
  return html`
    <g class="link ${kind}">
      <line x1=${from.x} y1=${from.y} x2=${end.x} y2=${end.y} />
      ${layout.labelled && facts && html`<rect x=${x - boxWidth / 2} y=${y - facts.length * 8} width=${boxWidth} height=${facts.length * 16} />`}
      ${layout.labelled && facts?.map((fact, at) => html`<text x=${x} y=${y + 4 + (at - (facts.length - 1) / 2) * 15}>${fact}</text>`)}
    </g>`;
}
