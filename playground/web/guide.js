// The panel at the top: the task, the narration, the result, and the controls for rewinding.

import { html, useEffect, useLayoutEffect, useRef, useState } from './dashboard/preact.js';
import { Button } from './dashboard/shared.js';
import { useActions } from './actions.js';
import { adviceFor } from './advice.js';
import { exercises } from './exercises/index.js';

/** While playing, the time for one step, and the additional time for each character of a new text. */
const STEP_MS = 1100;
const CHARACTER_MS = 35;

const guarantees = {
  'Election Safety': 'a term has at most one leader',
  'Leader Completeness': 'a leader has all committed entries',
  'State Machine Safety': 'a committed entry never changes',
  Linearizability: 'a read sees all earlier writes',
};

export function Guide() {
  const { session, change } = useActions();
  const { title, about, rule, goal, hint } = session.exercise;
  const guide = useRef();
  useLayoutEffect(() => revealSuggestion(guide.current, session));
  return html`
    <section class="panel task">
      <h1 tabindex="-1">${title}</h1>
      <p>${about}</p>
      ${rule && html`
        <label class="rule">
          <input type="checkbox" checked=${session.isRuleOn} onChange=${event => change(() => session.switchRule(event.target.checked))} />
          <span><b>${session.isRuleOn ? 'This rule is on:' : 'This rule is off:'}</b> ${rule}</span>
        </label>`}
      ${goal && html`
        <p><b>Your goal:</b> ${goal}</p>
        <details><summary>Hint</summary>${hint}</details>`}
    </section>
    <section class="panel guide" aria-label="Guide" ref=${guide}>
      <div role="status"><${Status} session=${session} /></div>
      <div class="controls"><${Playback} /><${Rewind} /></div>
    </section>`;
}

/** Scrolls the highlighted button into the part of the window that the guide does not cover. */
function revealSuggestion(guide, { steps, failure }) {
  // A guide that scrolls with the page would leave the window instead.
  const isSticky = getComputedStyle(guide).position === 'sticky';
  document.documentElement.style.scrollPaddingTop = `${isSticky ? guide.offsetHeight + 8 : 0}px`;
  // Before the first step, the learner is still reading the task, and after a typo, still typing.
  if (isSticky && steps.length && !failure) document.querySelector('.suggested')?.scrollIntoView({ block: 'nearest' });
}

const Guarantee = ({ property }) => `${property} (${guarantees[property]})`;

function Status({ session }) {
  const { exercise, failure, violation, isSolved, isRuleOn, place, cluster: { violations: [risk] } } = session;
  const following = exercises[exercises.indexOf(exercise) + 1];
  return html`
    ${failure && html`<p class="result bad">The step <code>${failure.command}</code> was discarded: ${failure.reason}.</p>`}
    ${violation && html`
      <p class="result ${isSolved ? 'good' : 'bad'}">
        <b>${isSolved && 'Solved. '}<${Guarantee} ...${violation} /> is violated:</b> ${violation.evidence}.
        ${exercise.rule && !isRuleOn && ' Switch the rule on to run the same steps with it.'}
      </p>`}
    ${risk && !violation && html`<p class="result warn"><b>The missing rule has had an effect:</b> ${risk.evidence}. It takes further faults to do harm.</p>`}
    ${exercise.rule && isRuleOn && !violation ? html`<${EffectOfRule} session=${session} />` : html`<p>${narration(session)}</p>`}
    ${(violation || place.isAtEnd) && following && html`<p>Next: <a href="#${following.name}">${following.title}</a></p>`}`;
}

function EffectOfRule({ session: { steps, effectOfRule: { prevented, first } } }) {
  return html`
    ${prevented && html`
      <p class="result good"><b>The rule has prevented a violation of <${Guarantee} ...${prevented} />.</b> Without it, ${prevented.evidence}.</p>`}
    <p>
      With the rule on, no guarantee is violated.
      ${first >= 0 && html` It first makes a difference in step ${first + 1}, <code>${steps[first]}</code>. Switch it off to compare the transcripts.`}
    </p>`;
}

function narration({ exercise, cluster, steps, place, next, isGuided, isSolved, violation }) {
  if (isSolved || place.isAtEnd) return exercise.conclusion;
  if (violation) return '';
  if (next) return next.text;
  if (isGuided) return 'You have left the script. Explore as long as you like, and then return to it.';
  if (steps.length && cluster.transcripts.at(-1).some(line => line.endsWith('its term is stale'))) {
    return 'A replica was rejected because its term was out of date. The rejection tells it the current term, so you can then time it out again.';
  }
  if (!steps.length) return `Nothing happens unless you make it happen. ${exercise.goal ? 'Use the buttons below.' : adviceFor(cluster)}`;
  return exercise.goal ? `Not solved yet. Your goal: ${exercise.goal} If you are stuck, undo some steps or read the hint.` : adviceFor(cluster);
}

function Playback() {
  const { session, change } = useActions();
  const { exercise, steps, next, isGuided, place: { agreed, previous } } = session;
  const [isPlaying, setPlaying] = useState(false);
  const advance = () => change(() => session.perform(next.command));
  useEffect(() => {
    if (!isPlaying || !next) return setPlaying(false);
    const isNewText = next.text !== previous?.text;
    const timer = setTimeout(advance, STEP_MS + (isNewText ? CHARACTER_MS * next.text.length : 0));
    return () => clearTimeout(timer);
  }, [isPlaying, session, steps, isGuided]);
  const hasLeft = !next && agreed < steps.length;
  return html`
    <span class="buttons">
      ${exercise.goal && html`
        <${Button} onClick=${() => change(() => session.showSolution(!isGuided))}>${isGuided ? 'Hide the solution' : 'Show the solution'}<//>`}
      ${isGuided && html`
        <${Button} class="${next || hasLeft ? 'main' : ''} ${steps.length ? '' : 'first-step'}" isDisabled=${!next && !hasLeft} onClick=${hasLeft ? () => change(() => session.seek(agreed)) : advance}>
          ${hasLeft ? 'Return to the script' : 'Next step'}
        <//>
        <${Button} isDisabled=${!next} onClick=${() => setPlaying(!isPlaying)}>${isPlaying ? 'Pause' : 'Play'}<//>`}
    </span>`;
}

function Rewind() {
  const { session, change } = useActions();
  const done = session.steps.length;
  const all = done + session.undone.length;
  const seek = count => change(() => session.seek(count));
  return html`
    <span class="buttons rewind">
      <${Button} isDisabled=${done === 0} onClick=${() => seek(done - 1)}>Undo<//>
      <${Button} isDisabled=${done === all} onClick=${() => seek(done + 1)}>Redo<//>
      <input type="range" aria-label="Rewind" aria-valuetext="step ${done} of ${all}" min="0" max=${all} value=${done}
        onInput=${event => seek(Number(event.target.value))} />
      <span>Step ${done}</span>
    </span>`;
}
