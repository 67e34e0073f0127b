// The panel at the top: the task, the narration, the result, and the controls for rewinding.

import { html, useEffect, useState } from './dashboard/preact.js';
import { Button } from './dashboard/shared.js';
import { useActions } from './actions.js';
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
  return html`
    <section class="panel task">
      <h1>${title}</h1>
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
    <section class="panel guide" aria-label="Guide">
      <div role="status" tabindex="0"><${Status} session=${session} /></div>
      <div class="controls"><${Playback} /><${Rewind} /></div>
    </section>`;
}

function Status({ session }) {
  const { exercise, failure, violation, isSolved, isRuleOn, cluster: { violations: [risk] } } = session;
  const following = exercises[exercises.indexOf(exercise) + 1];
  const isAtEnd = session.isGuided && session.agreed === session.script.length;
  return html`
    ${failure && html`<p class="result bad">The step <code>${failure.command}</code> was discarded, because the code ${failure.panic}</p>`}
    ${violation && html`
      <p class="result ${isSolved ? 'good' : 'bad'}">
        <b>${isSolved && 'Solved. '}${violation.property} (${guarantees[violation.property]}) is violated:</b> ${violation.evidence}.
        ${exercise.rule && !isRuleOn && ' Switch the rule on to run the same steps with it.'}
      </p>`}
    ${risk && !violation && html`<p class="result warn"><b>The missing rule has had an effect:</b> ${risk.evidence}. It takes further faults to do harm.</p>`}
    <p>${narration(session)}</p>
    ${(violation || isAtEnd) && following && html`<p>Next: <a href="#${following.name}">${following.title}</a></p>`}`;
}

function narration({ exercise, cluster, steps, script, agreed, next, isGuided, isRuleOn, isSolved, violation }) {
  if (isRuleOn && !violation) return 'With the rule on, no guarantee is violated. Compare the transcript with the rule on and off.';
  if (isSolved || (isGuided && agreed === script.length)) return exercise.conclusion;
  if (violation) return '';
  if (next) return next.text;
  if (isGuided && agreed < steps.length) return 'You have left the script. Explore as long as you like, and then return to it.';
  if (steps.length && cluster.transcripts.at(-1).some(line => line.endsWith('its term is stale'))) {
    return 'A replica was rejected because its term was out of date. The rejection tells it the current term, so you can then time it out again.';
  }
  if (steps.length && exercise.goal) return `Not solved yet. Your goal: ${exercise.goal} If you are stuck, undo some steps or read the hint.`;
  return 'Nothing happens unless you make it happen. Time out a replica to start an election, and deliver or drop its messages.';
}

function Playback() {
  const { session, change } = useActions();
  const { exercise, steps, next, agreed, isGuided } = session;
  const [isPlaying, setPlaying] = useState(false);
  const advance = () => change(() => session.perform(next.command));
  useEffect(() => {
    if (!isPlaying || !next) return setPlaying(false);
    const isNewText = next.text !== session.script[steps.length - 1]?.text;
    const timer = setTimeout(advance, STEP_MS + (isNewText ? CHARACTER_MS * next.text.length : 0));
    return () => clearTimeout(timer);
  }, [isPlaying, session, steps, isGuided]);
  const hasLeft = agreed < steps.length;
  return html`
    <span class="buttons">
      ${exercise.goal && html`
        <${Button} onClick=${() => change(() => session.showSolution(!isGuided))}>${isGuided ? 'Hide the solution' : 'Show the solution'}<//>`}
      ${isGuided && html`
        <${Button} class=${next || hasLeft ? 'main' : ''} isDisabled=${!next && !hasLeft} onClick=${hasLeft ? () => change(() => session.seek(agreed)) : advance}>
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
