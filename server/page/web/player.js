// Plays a recording: which moment it shows, and how fast it goes on.

import { lastBefore } from './history.js';

/** At normal speed, a message is this long on its way on the screen, in milliseconds. */
const FLIGHT = 900;
/** A new event stays this long, so that it can be read: at first, and for each letter. */
const READING = 600;
const LETTER = 30;
/** Silence that would take longer than this is skipped. */
const SILENCE_MAX = 1000;
const SKIP = 300;
const NOTICE = 1500;

export const speeds = { slow: 1 / 3, normal: 1, fast: 4 };

export class Player {
  playing = false;
  speed = 'normal';
  /** The length of the silence that was just skipped. */
  skipped = null;

  constructor(frames, changed) {
    this.frames = frames;
    this.changed = changed;
    this.parts = partsOf(frames);
    this.time = frames[0].time;
  }

  get at() {
    return lastBefore(this.frames, this.time);
  }

  go(at) {
    this.skipped = null;
    this.time = this.frames[Math.min(this.frames.length - 1, Math.max(0, at))].time;
    this.changed();
  }

  step(by) {
    this.playing = false;
    // Within the way to the next frame, one step back is the frame that is shown.
    const between = this.time > this.frames[this.at].time;
    this.go(this.at + (by < 0 && between ? by + 1 : by));
  }

  toggle() {
    this.playing = !this.playing;
    if (this.playing) {
      if (this.time >= this.frames.at(-1).time) this.time = this.frames[0].time;
      this.#run();
    }
    this.changed();
  }

  pause() {
    this.playing = false;
  }

  #run() {
    let last = performance.now();
    const tick = now => {
      if (!this.playing) return;
      this.#pass((now - last) * speeds[this.speed], now);
      last = now;
      this.changed();
      requestAnimationFrame(tick);
    };
    requestAnimationFrame(tick);
  }

  /** Goes on by some time on the screen. */
  #pass(screen, now) {
    let left = Math.min(screen, SKIP);
    while (left > 0) {
      const part = this.parts.find(({ to }) => to > this.time);
      if (!part) {
        this.playing = false;
        return;
      }
      if (part.skips) this.skipped = { time: part.to - part.from, until: now + NOTICE };
      const pace = (part.to - part.from) / part.screen;
      const whole = (part.to - this.time) / pace;
      this.time = whole <= left ? part.to : this.time + left * pace;
      left -= whole;
    }
    if (this.skipped?.until < now) this.skipped = null;
  }
}

/** Returns the parts of a recording, each with its own pace: `{ from, to, screen, skips }`. */
function partsOf(frames) {
  const pace = paceOf(frames);
  const parts = [];
  frames.slice(0, -1).forEach((frame, at) => {
    const end = frames[at + 1].time;
    const arrivals = (frame.messages ?? []).map(({ arrives }) => arrives ?? frame.time);
    const busy = Math.min(end, Math.max(frame.time, ...arrivals));
    const news = readingTime(frame);
    if (busy > frame.time) parts.push({ from: frame.time, to: busy, news });
    if (end === busy) return;
    const before = parts.at(-1);
    if (before?.quiet && !news) before.to = end;
    else parts.push({ from: busy, to: end, quiet: true, news: busy === frame.time ? news : 0 });
  });
  return parts.map(part => {
    const screen = Math.max((part.to - part.from) * pace, part.news);
    const skips = part.quiet && screen > SILENCE_MAX;
    return { ...part, screen: skips ? Math.max(SKIP, part.news) : screen, skips };
  });
}

/** Returns how long the page needs to show a frame, so that one can read what it tells. */
function readingTime(frame) {
  const letters = toldBy(frame).reduce((sum, { text }) => sum + text.en.length, 0);
  return letters && READING + letters * LETTER;
}

/** Returns the events that a frame puts first: remarks on the whole group, or else all. */
export function toldBy({ events = [] }) {
  const remarks = events.filter(({ replica }) => !replica);
  return remarks.length ? remarks : events;
}

/** Returns how long a millisecond takes on the screen. Messages are too fast to be seen otherwise. */
function paceOf(frames) {
  const flights = frames.flatMap(({ messages = [] }) => messages).filter(({ arrives }) => arrives != null)
    .map(({ sent, arrives }) => arrives - sent).sort((a, b) => a - b);
  const usual = flights[flights.length >> 1];
  return usual ? Math.max(1, FLIGHT / usual) : 1;
}
