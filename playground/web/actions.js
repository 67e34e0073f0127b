// Gives all components access to the session.

import { createContext, html, useContext } from './dashboard/preact.js';
import { Button } from './dashboard/shared.js';

/** Provides `{ session, change }`, where `change(update)` calls `update(session)` and renders the page. */
export const Actions = createContext(null);
export const useActions = () => useContext(Actions);

/** A button that performs a scenario command. It is highlighted if the guide suggests that command. */
export function Command({ command, children, ...rest }) {
  const { session, change } = useActions();
  return html`
    <${Button} class=${session.next?.command === command ? 'suggested' : ''} data-command=${command}
      onClick=${() => change(() => session.perform(command))} ...${rest}>${children}<//>`;
}
