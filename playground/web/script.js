// Finds the learner's place in the script of a lesson, an example or a solution. It depends on the
// state of the cluster, and not on the buttons that have led to it.

const IDLE = 'deliver all until idle';
const isDelivery = command => command.startsWith('deliver ');

export class Script {
  #run;
  #states = new Map();

  /** `run(commands)` returns the cluster after these commands. */
  constructor(paragraphs, run) {
    /** The commands, each with the text that introduces it. */
    this.steps = paragraphs.flatMap(([text, ...commands]) => commands.map(command => ({ text, command })));
    this.commands = this.steps.map(({ command }) => command);
    this.#run = run;
  }

  /**
   * Returns the learner's place after `taken`. The first `agreed` steps have led to a state of the
   * script, `next` continues it unless the learner has left it, and `isAtEnd` is set at its end.
   */
  locate(taken) {
    let [position, agreed] = [0, 0];
    for (const [index, command] of taken.entries()) {
      const isScripted = agreed === index && command === this.commands[position];
      const reached = isScripted ? position + 1 : this.#find(taken.slice(0, index + 1), position);
      if (reached >= 0) [position, agreed] = [reached, index + 1];
    }
    const step = this.steps[position];
    const command = step && (agreed === taken.length ? step.command : this.#finishDelivery(taken, agreed, position));
    return { agreed, isAtEnd: !step, next: command && { text: step.text, command }, previous: this.steps[position - 1] };
  }

  /** Returns the first position from `from` on to which `taken` is equivalent, or -1. */
  #find(taken, from) {
    const { commands } = this;
    // The page does not show the whole state, so the rest of the script must also end the same.
    const isEquivalent = position => this.#state(taken) === this.#state(commands.slice(0, position))
      && this.#state([...taken, ...commands.slice(position)]) === this.#state(commands);
    for (let position = from; position <= commands.length; position += 1) {
      if (isEquivalent(position)) return position;
    }
    return -1;
  }

  /** Returns a delivery that leads back to the script, if the learner has only delivered messages. */
  #finishDelivery(taken, agreed, position) {
    if (![this.commands[position], ...taken.slice(agreed)].every(isDelivery)) return undefined;
    const [before, now] = [taken.slice(0, agreed), taken].map(commands => this.#run(commands).messages);
    const remaining = now.filter(({ from, to, text }) => before.some(old => old.from === from && old.to === to && old.text === text));
    const ways = [[this.commands[position]], remaining.map(({ from, to }) => `deliver ${from}->${to} 1`), [IDLE]];
    return ways.find(way => way.length && this.#find([...taken, ...way], position) >= 0)?.[0];
  }

  #state(commands) {
    const key = commands.join('\n');
    if (!this.#states.has(key)) {
      const { replicas, messages, cut } = this.#run(commands);
      this.#states.set(key, JSON.stringify([replicas, messages, cut]));
    }
    return this.#states.get(key);
  }
}
