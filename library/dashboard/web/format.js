// Formatting of numbers, times and names.

export const number = value => Math.round(value).toLocaleString('en-US');

/** Formats a short duration, such as `0.41 ms`. */
export function short(time, units) {
  if (time >= 1000) return `${(time / 1000).toFixed(time < 10000 ? 1 : 0)} ${units.s}`;
  const digits = time < 1 ? 2 : time < 10 ? 1 : 0;
  return `${time.toFixed(digits)} ${units.ms}`;
}

/** Formats a duration approximately, such as `2 h 13 min`. */
export function long(time, units) {
  if (time < 10000) return short(time, units);
  const seconds = Math.round(time / 1000);
  const parts = [
    [Math.floor(seconds / 86400), units.d],
    [Math.floor(seconds / 3600) % 24, units.h],
    [Math.floor(seconds / 60) % 60, units.min],
    [seconds % 60, units.s],
  ];
  const first = parts.findIndex(([value]) => value > 0);
  const two = parts.slice(first, first + 2).filter(([value]) => value > 0);
  return two.map(([value, unit]) => `${value} ${unit}`).join(' ');
}

/** Formats the time of day. */
export const clock = time => new Date(time).toTimeString().slice(0, 8);

/**
 * Shortens names to `room` characters, replacing their common prefix and suffix with `…`.
 */
export function shortNames(names, room) {
  if (names.every(name => name.length <= room)) return names;
  const [head, tail] = [common(names), common(names.map(reversed))];
  return names.map(name => {
    const [own, end] = [name.slice(head, name.length - tail), tail ? '…' : ''];
    const whole = name.slice(0, name.length - tail) + end;
    if (whole.length <= room) return whole;
    const kept = own && own.length <= room - 2 ? `${head ? '…' : ''}${own}${end}` : name;
    return kept.length <= room ? kept : `${kept.slice(0, room / 2 - 1)}…${kept.slice(1 - room / 2)}`;
  });
}

const reversed = name => [...name].reverse().join('');

/** Returns the length of the common prefix of `names`, up to its last separator. */
function common(names) {
  if (names.length < 2) return 0;
  let same = 0;
  while (names.every(name => same < name.length && name[same] === names[0][same])) same += 1;
  while (same > 0 && !/[-.:_/]/.test(names[0][same - 1])) same -= 1;
  return same;
}
