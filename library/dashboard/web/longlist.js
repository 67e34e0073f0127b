// A virtualized list for thousands of items. Only the visible items are in the DOM.

import { html, useLayoutEffect, useRef, useState } from './preact.js';
import { useWidth } from './shared.js';

/** The estimated height of an item that has not been measured yet. */
const ESTIMATED_HEIGHT = 33;
/** The number of extra items rendered beyond each edge, so that scrolling shows no gaps. */
const OVERSCAN = 8;

export function LongList({ items, current, row, choose, label }) {
  const box = useRef();
  const width = useWidth(box);
  const [scroll, setScroll] = useState(0);
  const [, measured] = useState(0);
  const [focused, setFocused] = useState(null);
  const tops = topsOf(items, width);
  const focus = focused ? items.indexOf(focused) : -1;
  const height = box.current?.clientHeight ?? 600;
  const first = Math.max(0, itemAt(tops, scroll) - OVERSCAN);
  const last = Math.min(items.length, itemAt(tops, scroll + height) + OVERSCAN);

  useLayoutEffect(() => {
    if (measure(box.current, items, width)) measured(count => count + 1);
  });

  const move = event => {
    const to = target(event, focus, items.length);
    if (to === null) return;
    event.preventDefault();
    event.stopPropagation();
    reveal(box.current, tops, to);
    setScroll(box.current.scrollTop);
    setFocused(items[to]);
    // The item may not be in the DOM until the next render.
    requestAnimationFrame(() => box.current?.querySelector(`[data-at="${to}"] button`)?.focus());
  };
  // Only one item is in the tab order. The other items are reached with the arrow keys.
  const reachable = focus >= first && focus < last ? focus : Math.min(last - 1, itemAt(tops, scroll + 4));
  return html`
    <ol class="long" ref=${box} aria-label=${label} onScroll=${() => setScroll(box.current.scrollTop)} onKeyDown=${move}
      style="--before:${tops[first]}px;--after:${tops[items.length] - tops[last]}px">
      ${items.slice(first, last).map((item, offset) => {
        const at = first + offset;
        return html`
          <li key=${keyOf(item)} data-at=${at} aria-setsize=${items.length} aria-posinset=${at + 1}>
            <button type="button" tabindex=${at === reachable ? 0 : -1} aria-current=${at === current ? 'true' : undefined}
              onFocus=${() => setFocused(item)} onClick=${() => choose(item)}>${row(item)}</button>
          </li>`;
      })}
    </ol>`;
}

const keys = new WeakMap();
let nextKey = 0;

/** Returns a unique key for an item. Events have no ID, and two may have the same text and time. */
function keyOf(item) {
  if (!keys.has(item)) keys.set(item, nextKey++);
  return keys.get(item);
}

/** Returns the top offset of each item, followed by the total height. */
function topsOf(items, width) {
  const tops = new Float64Array(items.length + 1);
  for (let at = 0; at < items.length; at += 1) {
    const { size } = items[at];
    tops[at + 1] = tops[at] + (size?.width === width ? size.height : ESTIMATED_HEIGHT);
  }
  return tops;
}

/** Returns the index of the item at a vertical offset. */
function itemAt(tops, height) {
  let low = 0;
  let high = tops.length - 1;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (tops[middle + 1] <= height) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Records the heights of the rendered items, and returns whether any changed. */
function measure(box, items, width) {
  let hasChanged = false;
  for (const element of box.children) {
    const item = items[element.dataset.at];
    const height = element.getBoundingClientRect().height;
    if (!item || (item.size?.width === width && item.size.height === height)) continue;
    item.size = { width, height };
    hasChanged = true;
  }
  return hasChanged;
}

function reveal(box, tops, at) {
  const top = tops[at];
  const end = tops[at + 1];
  if (top < box.scrollTop) box.scrollTop = top;
  else if (end > box.scrollTop + box.clientHeight) box.scrollTop = end - box.clientHeight;
}

function target({ key }, from, length) {
  const to = { ArrowDown: from + 1, ArrowUp: from - 1, PageDown: from + 10, PageUp: from - 10, Home: 0, End: length - 1 }[key];
  return to === undefined ? null : Math.min(length - 1, Math.max(0, to));
}
