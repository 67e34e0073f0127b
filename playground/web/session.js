// The state of the page: an exercise, and the steps that the learner has taken. The cluster is a
// function of them, so rewinding, sharing and switching a rule on all just run the scenario again.

import { formatFragment, parseFragment } from './address.js';
import { exercises } from './exercises/index.js';
import { Script } from './script.js';

export class Session {
  /** The steps that have been rewound, and can be redone. */
  undone = [];
  /** The learner's place in the script (see `Script.locate`), or an empty object without a guide. */
  place = {};
  #script;

  /** Restores the session from the fragment of a URL. */
  constructor(core, fragment) {
    const { name, parts } = parseFragment(fragment);
    this.core = core;
    this.exercise = exercises.find(exercise => exercise.name === name) ?? exercises[0];
    this.steps = parts.get('steps') ?? [];
    /** The learner's own steps, while the solution is shown. */
    this.attempt = parts.get('attempt') ?? [];
    this.isGuided = Boolean(this.exercise.script) && (parts.has('solution') || !this.exercise.goal);
    this.switchRule(parts.has('rule'));
  }

  get fragment() {
    const { exercise, isRuleOn, isGuided, attempt, steps } = this;
    return formatFragment(exercise.name, { rule: isRuleOn, solution: exercise.goal && isGuided }, { attempt, steps });
  }

  /** The steps of the lesson, example or solution, each with the text that introduces it. */
  get script() {
    return this.#script.steps;
  }

  /** The next step of the script, if the learner is following it. */
  get next() {
    return this.place.next;
  }

  /** The first violation of one of Raft's guarantees. */
  get violation() {
    return violationIn(this.cluster);
  }

  /**
   * Compares the steps with the rule on and off. Returns the violation that the rule has prevented,
   * if any, and the index of the first step that it has affected, or -1.
   */
  get effectOfRule() {
    const { mutant, setup } = this.exercise;
    const without = this.#run(mutant, this.steps);
    const effects = ({ transcripts = [] }, index) => String(transcripts[setup.length + index]);
    const first = without.panic ? -1 : this.steps.findIndex((_, index) => effects(without, index) !== effects(this.cluster, index));
    return { prevented: violationIn(without), first };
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
    const mutant = this.#mutant;
    this.#script = new Script(this.exercise.script ?? [], commands => this.#run(mutant, commands));
    this.#update();
  }

  /** Puts the learner's steps aside to start the solution, or returns to them. */
  showSolution(isShown) {
    [this.steps, this.attempt] = isShown ? [[], this.steps] : [this.attempt, []];
    this.undone = [];
    this.isGuided = isShown;
    this.switchRule(false);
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
    this.failure = null;
    this.cluster = this.#run(this.#mutant, this.steps);
    while (this.cluster.panic && this.steps.length) {
      this.failure = { command: this.steps.pop(), reason: this.cluster.panic };
      this.cluster = this.#run(this.#mutant, this.steps);
    }
    this.place = this.isGuided ? this.#script.locate(this.steps) : {};
  }

  get #mutant() {
    return this.isRuleOn ? '' : this.exercise.mutant ?? '';
  }

  #run(mutant, steps) {
    return this.core.run(mutant, [...this.exercise.setup, ...steps]);
  }
}

const violationIn = ({ violations = [] }) => violations.find(({ isGuarantee }) => isGuarantee);
