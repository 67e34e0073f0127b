// The state of the page: an exercise, and the steps that the learner has taken. The cluster is a
// function of them, so rewinding, sharing and switching a rule on all just run the scenario again.

import { exercises } from './exercises/index.js';

export class Session {
  /** The steps that have been rewound, and can be redone. */
  undone = [];

  /** Restores the session from the fragment of a URL, such as `#sandbox&steps=timeout+1`. */
  constructor(core, fragment) {
    const parameters = new URLSearchParams(fragment.replace(/^#/, ''));
    const [name] = parameters.keys();
    this.core = core;
    this.exercise = exercises.find(exercise => exercise.name === name) ?? exercises[0];
    this.steps = parameters.get('steps')?.split(/[,\n]/).filter(Boolean) ?? [];
    this.isRuleOn = parameters.has('rule');
    this.isGuided = parameters.has('solution') || (!this.exercise.goal && this.script.length > 0);
    this.#update();
  }

  get fragment() {
    const steps = this.steps.map(step => encodeURIComponent(step).replaceAll('%20', '+'));
    const showsSolution = this.exercise.goal && this.isGuided;
    const parts = [this.exercise.name, this.isRuleOn && 'rule', showsSolution && 'solution', steps.length && `steps=${steps}`];
    return `#${parts.filter(Boolean).join('&')}`;
  }

  /** The steps of the lesson, example or solution, each with the text that introduces it. */
  get script() {
    return (this.exercise.script ?? []).flatMap(([text, ...commands]) => commands.map(command => ({ text, command })));
  }

  /** The number of initial steps that agree with the script. */
  get agreed() {
    const { script } = this;
    const first = this.steps.findIndex((step, index) => step !== script[index]?.command);
    return first < 0 ? this.steps.length : first;
  }

  /** The next step of the script, if the learner is following it. */
  get next() {
    return this.isGuided && this.agreed === this.steps.length ? this.script[this.steps.length] : undefined;
  }

  /** The first violation of one of Raft's guarantees. */
  get violation() {
    return this.cluster.violations.find(({ isGuarantee }) => isGuarantee);
  }

  get isSolved() {
    return Boolean(this.exercise.goal && this.violation) && !this.isRuleOn;
  }

  perform(...commands) {
    this.steps = [...this.steps, ...commands];
    this.undone = [];
    this.#update();
  }

  /** Goes back or forward to the state after `count` steps. */
  seek(count) {
    const all = [...this.steps, ...this.undone];
    this.steps = all.slice(0, count);
    this.undone = all.slice(count);
    this.#update();
  }

  switchRule(isOn) {
    this.isRuleOn = isOn;
    this.#update();
  }

  showSolution(isShown) {
    this.isGuided = isShown;
    this.isRuleOn = false;
    this.seek(0);
  }

  /** Returns the steps as a scenario file, with the transcripts of the correct core. */
  toTest() {
    const commands = [...this.exercise.setup, ...this.steps];
    const { transcripts = [] } = this.core.run('', commands);
    const step = (command, index) => (transcripts[index]?.length ? [command, '----', ...transcripts[index]] : [command]).join('\n');
    return `${commands.map(step).join('\n\n')}\n`;
  }

  /** Runs the scenario. A step that panics is discarded, together with the steps after it. */
  #update() {
    const { mutant = '', setup } = this.exercise;
    const run = () => this.core.run(this.isRuleOn ? '' : mutant, [...setup, ...this.steps]);
    this.failure = null;
    this.cluster = run();
    while (this.cluster.panic && this.steps.length) {
      this.failure = { command: this.steps.pop(), panic: this.cluster.panic };
      this.cluster = run();
    }
  }
}
