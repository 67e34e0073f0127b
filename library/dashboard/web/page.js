// The top-level layout, which selects the frame to display.

import { html } from './preact.js';
import { clock, long } from './format.js';
import { StageLegend } from './logs.js';
import { Plots } from './plots.js';
import { Replicas } from './replicas.js';
import { Ring } from './ring.js';
import { Button } from './shared.js';
import { Timeline } from './timeline.js';
import { TryIt } from './tryit.js';
import { Majority, Verdict } from './verdict.js';
import { Words, languages } from './words.js';

export function Page({ state, actions }) {
  const words = languages[state.language];
  return html`
    <${Words.Provider} value=${words}>
      <${Header} state=${state} actions=${actions} words=${words} />
      <main><${Content} state=${state} actions=${actions} words=${words} /></main>
    <//>`;
}

function Header({ state: { about }, actions, words }) {
  return html`
    <header class="top">
      <span class="brand"><img src="icon.svg" alt="" width="22" height="22" />${words.title}</span>
      ${about && html`<span class="mode">${words.modes[about.mode]}</span>`}
      <button type="button" lang=${words.language === 'en' ? 'zh' : 'en'} onClick=${actions.switchLanguage}>${words.other}</button>
    </header>`;
}

function Content({ state, actions, words }) {
  const { live, failed } = state;
  if (failed) return html`<p class="failed" role="alert">${words[failed]}</p>`;
  if (!live?.last) return html`<p class="failed" role="status">${state.lost ? words.unreachable : ''}</p>`;
  return html`<${Live} state=${state} actions=${actions} words=${words} />`;
}

function Live({ state, actions, words }) {
  const { live: history, selected, lost, about, response } = state;
  const frame = selected?.frame ?? history.last;
  const act = about.mode === 'demo' && !selected ? actions.act : null;
  const isFull = frame.replicas.length >= about.max_replicas;
  const buttons = act && html`
    <div class="group-actions">
      <${Button} isDisabled=${isFull} onClick=${() => act({ action: 'add' })}>${words.add}<//>
      <p role="status" class=${response?.failed ? 'bad' : ''}>${response?.text}</p>
      <p class="meaning">${words.actionsWhy}</p>
    </div>`;
  return html`
    ${selected && html`<${Past} ...${{ history, selected, lost, actions, words }} />`}
    <${Cluster} ...${{ history, frame, act, buttons, lost: selected ? null : lost, past: Boolean(selected), selected, choose: actions.choose }}>
      ${about.mode === 'demo' && html`<${TryIt} url=${about.url} send=${actions.send} />`}
    <//>`;
}

/** The banner displayed while viewing a past frame. */
function Past({ history, selected, lost, actions, words }) {
  const { events } = history;
  const at = events.indexOf(selected);
  const back = () => {
    actions.choose(null);
    // This button is about to be removed, so move the focus elsewhere.
    document.querySelector('.long [tabindex="0"]')?.focus({ preventScroll: true });
  };
  const ago = long(Math.max(0, history.last.time - selected.frame.time), words.units);
  return html`
    <div class="past">
      <span>
        <strong role="status">${words.past(clock(selected.frame.time))}</strong> (${words.ago(ago)})
        ${lost && html`<br /><strong role="alert">${words.lost(clock(lost))}</strong>`}
      </span>
      <span class="buttons">
        <${Button} isDisabled=${at <= 0} onClick=${() => actions.choose(events[at - 1])}>${words.earlier}<//>
        <${Button} isDisabled=${at >= events.length - 1} onClick=${() => actions.choose(events[at + 1])}>${words.later}<//>
        <${Button} class="main" onClick=${back}>${words.now}<//>
      </span>
    </div>`;
}

/** The cluster at one point in time, with the events that led up to it. */
function Cluster({ history, frame, past, selected, lost, act, buttons, choose, children }) {
  const { health } = frame;
  const hidesTimer = matchMedia('(prefers-reduced-motion: reduce)').matches;
  return html`
    <div class="group ${lost ? 'lost' : ''} ${past ? 'old' : ''}">
      <${Verdict} frame=${frame} lost=${lost} now=${Date.now()} />
      <div class="replicas-side">
        <${Ring} frame=${frame} hidesTimer=${hidesTimer} />
        <div class="why">
          <${Majority} health=${health} />
          <${StageLegend} health=${health} />
        </div>
        <div class="table"><${Replicas} frame=${frame} act=${act} />${buttons}</div>
        ${children}
      </div>
      <${Timeline} ...${{ history, frame, selected, choose }} />
      <${Plots} history=${history} frame=${frame} />
    </div>`;
}
