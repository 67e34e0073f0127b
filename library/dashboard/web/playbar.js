// The playback controls for a recording.

import { html, useLayoutEffect } from './preact.js';
import { long, sinceStart } from './format.js';
import { speeds } from './player.js';
import { Button } from './shared.js';
import { useWords } from './words.js';

export function PlayBar({ player, start }) {
  const words = useWords();
  // `useEffect` would register the listener only after the next paint, so earlier key presses would
  // be missed.
  useLayoutEffect(() => listenToKeys(player), [player]);
  const { at, frames, time, playing, skipped } = player;
  const moment = sinceStart(time - start);
  return html`
    <section class="playbar" aria-label=${words.modes.play}>
      <div class="buttons">
        <${Button} off=${at <= 0} onClick=${() => player.step(-1)}>${words.back}<//>
        <${Button} class="main" onClick=${() => player.toggle()}>${playing ? words.pause : words.play}<//>
        <${Button} off=${at >= frames.length - 1} onClick=${() => player.step(1)}>${words.step}<//>
      </div>
      <div class="buttons joined" role="group" aria-label=${words.speed}>
        ${Object.keys(speeds).map(speed => html`
          <button type="button" aria-pressed=${speed === player.speed ? 'true' : 'false'}
            onClick=${() => { player.speed = speed; player.changed(); }}>${words.speeds[speed]}</button>`)}
      </div>
      <input type="range" min="0" max=${frames.length - 1} value=${at} aria-label=${words.moment} aria-valuetext=${moment}
        onInput=${event => player.go(Number(event.target.value))} />
      <output>${moment}</output>
      <small>${skipped ? words.skipped(long(skipped.time, words.units)) : words.keys}</small>
    </section>`;
}

/** Binds Space to play and the arrow keys to step, unless the focused element uses those keys. */
function listenToKeys(player) {
  const listen = event => {
    const own = event.target.closest('input, select, textarea, .long');
    if (event.ctrlKey || event.altKey || event.metaKey || own) return;
    if (event.key === ' ' && !event.target.closest('button, a, summary')) player.toggle();
    else if (event.key === 'ArrowRight') player.step(1);
    else if (event.key === 'ArrowLeft') player.step(-1);
    else return;
    event.preventDefault();
  };
  addEventListener('keydown', listen);
  return () => removeEventListener('keydown', listen);
}
