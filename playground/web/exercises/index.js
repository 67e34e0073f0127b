// All exercises. An exercise has these fields:
//
//   name        the start of the URL's fragment
//   title, about
//   setup       the scenario commands that produce the initial state
//   mutant      the bug from testing/sim/mutants.toml that switches `rule` off
//   goal, hint  only in a challenge, whose script is hidden until the learner asks for the solution
//   script      a list of paragraphs, each with a text and then the commands that it introduces
//   conclusion  the text after the script

import { challenges } from './challenges.js';
import { examples } from './examples.js';
import { lesson } from './lesson.js';

const sandbox = (name, ids) => ({
  name,
  title: `A cluster of ${ids.length} replicas`,
  about: 'All rules are on, and the checks run after every step. If you violate a guarantee here with the buttons, you have found a bug.',
  setup: [`cluster ${ids.join(' ')} sync=auto`],
});

export const categories = {
  Lesson: [lesson],
  Challenges: challenges,
  Examples: examples,
  Sandbox: [sandbox('sandbox', [1, 2, 3]), sandbox('sandbox-5', [1, 2, 3, 4, 5])],
};

export const exercises = Object.values(categories).flat();
