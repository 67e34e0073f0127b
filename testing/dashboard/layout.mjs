// Finds text that is clipped, overlaps other text or causes horizontal scrolling.

/** Returns whether the diagram and the charts have been resized to fit their containers. */
export function isDrawn() {
  const fits = box => Math.abs(box.querySelector('svg, .u-wrap')?.getBoundingClientRect().width - box.clientWidth) < 2;
  return [...document.querySelectorAll('.ring, .chart')].every(fits);
}

/** Runs in the browser. Returns a description of each layout problem. */
export function findProblems() {
  const found = [];
  const root = document.documentElement;
  if (root.scrollWidth > root.clientWidth) found.push(`the page is ${root.scrollWidth} px wide`);
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  const texts = [];
  while (walker.nextNode()) {
    const node = walker.currentNode;
    const parent = node.parentElement;
    if (!node.data.trim() || parent.closest('.hidden, title, option, script, noscript, details:not([open]) > :not(summary)')) continue;
    const range = document.createRange();
    range.selectNodeContents(node);
    const clip = clipOf(parent);
    for (const { left, right, top, bottom } of range.getClientRects()) {
      // Skip text that is only scrolled out of view.
      if (bottom <= clip.scroll.top + 1 || top >= clip.scroll.bottom - 1) continue;
      // A line box is taller than its glyphs.
      const inset = (bottom - top) * 0.2;
      const isClippedVertically = top + inset < clip.top - 1 || bottom - inset > clip.bottom + 1;
      if (isClippedVertically || left < clip.left - 1 || right > clip.right + 1) found.push(`"${node.data}" is cut off`);
      texts.push({ node, left: left + 1, right: right - 1, top: Math.max(top + inset, clip.scroll.top), bottom: Math.min(bottom - inset, clip.scroll.bottom) });
    }
  }
  texts.forEach((one, at) => texts.slice(at + 1).forEach(other => {
    const isDisjoint = one.right <= other.left || other.right <= one.left || one.bottom <= other.top || other.bottom <= one.top;
    if (!isDisjoint && one.node !== other.node) found.push(`"${one.node.data}" covers "${other.node.data}"`);
  }));
  for (const input of document.querySelectorAll('input:not([type="range"])')) {
    if (input.scrollWidth > input.clientWidth) found.push(`the field with "${input.value}" is too narrow`);
  }
  return found;

  /** Returns the rectangle to which an element's ancestors clip it. */
  function clipOf(element) {
    const clip = { left: 0, right: root.clientWidth, top: -Infinity, bottom: Infinity, scroll: { top: -Infinity, bottom: Infinity } };
    for (let each = element; each && each !== document.body; each = each.parentElement) {
      const style = getComputedStyle(each);
      const box = each.getBoundingClientRect();
      const panel = each.matches('.verdict, .replicas-side, .timeline, .plots, .panel, svg[role="img"]');
      if (style.overflowX === 'visible' && !panel) continue;
      clip.left = Math.max(clip.left, box.left);
      clip.right = Math.min(clip.right, box.right);
      if (['hidden', 'clip'].includes(style.overflowY)) Object.assign(clip, { top: Math.max(clip.top, box.top), bottom: Math.min(clip.bottom, box.bottom) });
      if (!['auto', 'scroll'].includes(style.overflowY)) continue;
      clip.scroll = { top: Math.max(clip.scroll.top, box.top), bottom: Math.min(clip.scroll.bottom, box.bottom) };
    }
    return clip;
  }
}
