// The replica table: a text equivalent of the diagram, plus logs and action buttons.

import { html } from './preact.js';
import { number, short } from './format.js';
import { leaderOf, termOf } from './history.js';
import { Axis, Log, visibleRange } from './logs.js';
import { Button } from './shared.js';
import { useWords } from './words.js';

export function Replicas({ frame, act }) {
  const words = useWords();
  const range = visibleRange(frame);
  const leader = leaderOf(frame);
  const columns = ['replica', 'state', 'term', 'log', 'behind', 'roundTrip', ...(act ? ['actions'] : [])];
  // The rows use CSS grid, which makes some browsers drop table semantics, so set the ARIA roles
  // explicitly.
  return html`
    <table class="replicas" role="table" aria-label=${words.group}>
      <thead role="rowgroup"><tr role="row">
        ${columns.map(column => html`
          <th key=${column} role="columnheader" class=${column}>
            <span class=${column === 'log' ? 'title' : 'hidden'}>${words.columns[column]}</span>
            ${column === 'log' && html`<${Axis} range=${range} />`}
          </th>`)}
      </tr></thead>
      <tbody role="rowgroup">
        ${frame.replicas.map(replica => html`<${Row} key=${replica.id} ...${{ replica, leader, range, act }} />`)}
      </tbody>
    </table>`;
}

function Row({ replica, leader, range, act }) {
  const words = useWords();
  const isRunning = replica.condition === 'runs';
  const isPaused = isRunning && replica.faults?.some(kind => kind === 'diverged' || kind === 'apply-paused');
  const follower = leader?.followers?.find(({ id }) => id === replica.id);
  const state = [words.roles[replica.role], isRunning ? words.states[replica.state] : words.conditions[replica.condition]];
  return html`
    <tr role="row" class=${isRunning ? replica.state : replica.condition}>
      <th role="rowheader" scope="row" class="replica">${replica.name}</th>
      <td role="cell" class="state">${state.filter(Boolean).join(' · ')}</td>
      <td role="cell" class="term">${words.term} ${termOf(replica)}</td>
      <td role="cell" class="log">${replica.is_inferred ? html`<span class="meaning">${words.noReport}</span>` : html`<${Log} log=${replica.log} range=${range} />`}</td>
      <td role="cell" class="behind">${isPaused ? words.conditions.paused : follower && lag(words, follower)}</td>
      <td role="cell" class="roundTrip">${follower?.round_trip != null && words.roundTrip(short(follower.round_trip, words.units))}
        ${isRunning && replica.timer && html`<div class="electionTimeout">${words.electionTimeout(short(replica.timer.timeout, words.units))}</div>`}</td>
      ${act && html`<td role="cell" class="actions"><${Actions} replica=${replica} leader=${leader} act=${act} /></td>`}
    </tr>`;
}

function lag(words, follower) {
  if (follower.needs_snapshot) return words.snapshot;
  if (follower.lag === undefined) return null;
  return follower.lag ? words.behind(number(follower.lag)) : words.upToDate;
}

/**
 * The action buttons. Each toggles in place between an action and its opposite, so that it keeps
 * the focus.
 */
function Actions({ replica, leader, act }) {
  const words = useWords();
  const { condition, name, is_isolated: isIsolated } = replica;
  const isAlive = condition !== 'down';
  const isPaused = condition === 'paused';
  const isResponding = condition === 'runs' || condition === 'cut-off';
  const buttons = [
    { action: isAlive ? 'kill' : 'start', isEnabled: true },
    { action: isPaused ? 'resume' : 'pause', isEnabled: !isIsolated && (isResponding || isPaused) },
    { action: isIsolated ? 'reconnect' : 'cut-off', isEnabled: isIsolated || isResponding },
    { action: 'replace', isEnabled: leader && (isIsolated || !isAlive || isPaused) },
  ];
  return buttons.map(({ action, isEnabled }, at) => html`
    <${Button} key=${at} isDisabled=${!isEnabled} title=${words.actionTitles[action]} aria-label="${words.actions[action]} ${name}"
      onClick=${() => act({ action, replica: name })}>${words.actions[action]}<//>`);
}
