// Charts of the cluster's metrics over the last few minutes.

import { html, useEffect, useRef, useState } from './preact.js';
import { number, short } from './format.js';
import { useWidth } from './shared.js';
import { useWords } from './words.js';

const WINDOW = 5 * 60 * 1000;

/** Each line has its own dash pattern, so that it can be identified without color. */
const dashes = [[], [6, 4]];
const time = (value, words) => short(value, words.units);
const plain = value => (value < 10 ? value.toFixed(2) : number(value));

const plots = [
  { title: 'writes', lines: { writes: metrics => metrics.writes }, show: value => number(value) },
  { title: 'times', lines: { median: metrics => metrics.median, p99: metrics => metrics.p99 }, show: time },
  { title: 'syncs', lines: { syncs: metrics => (metrics.writes ? metrics.syncs / metrics.writes : null) }, show: plain },
];

export function Plots({ history, frame }) {
  const words = useWords();
  const end = history.last.time;
  const samples = history.samples.filter(sample => sample.time > end - WINDOW);
  if (!samples.some(({ metrics }) => metrics)) return null;
  return html`
    <section class="plots" aria-labelledby="plots">
      <h2 id="plots">${words.plots}</h2>
      <div>${plots.map(plot => html`<${Plot} key=${plot.title} plot=${plot} samples=${samples} now=${frame.time} />`)}</div>
    </section>`;
}

function Plot({ plot, samples, now }) {
  const words = useWords();
  const box = useRef();
  const chart = useRef();
  const width = useWidth(box);
  const dark = useDark();
  const [hovered, setHovered] = useState(null);
  const names = Object.keys(plot.lines);
  const newest = samples.at(-1).time;

  useEffect(() => {
    if (!width) return undefined;
    chart.current = new window.uPlot(optionsOf(plot, width, setHovered), dataOf(plot, samples), box.current);
    return () => chart.current.destroy();
  }, [width, dark, plot]);
  useEffect(() => {
    if (chart.current) chart.current.setData(dataOf(plot, samples));
  }, [newest, samples.length]);

  const idle = names.every(name => samples.every(({ metrics }) => !(metrics && plot.lines[name](metrics))));
  const shown = samples[hovered] ?? samples.findLast(sample => sample.time <= now) ?? samples.at(-1);
  return html`
    <figure>
      <figcaption>
        <h3>${words.plotTitles[plot.title]}</h3>
        ${names.map((name, at) => {
          const value = shown.metrics && plot.lines[name](shown.metrics);
          return html`
            <span key=${name}>
              <svg class="line-${at}" viewBox="0 0 22 4" aria-hidden="true"><path d="M0 2H22" stroke-dasharray=${dashes[at].join(' ')} /></svg>
              ${words.lines[name]} <b>${value == null ? '–' : plot.show(value, words)}</b>
            </span>`;
        })}
        ${idle && html`<span>${words.idle}</span>`}
      </figcaption>
      <div class="chart" ref=${box} aria-hidden="true"></div>
    </figure>`;
}

/** Converts samples to uPlot series, with times in seconds. */
function dataOf({ lines }, samples) {
  const values = Object.values(lines).map(line => samples.map(({ metrics }) => (metrics ? line(metrics) : null)));
  return [samples.map(sample => sample.time / 1000), ...values];
}

function optionsOf(plot, width, setHovered) {
  const style = getComputedStyle(document.documentElement);
  const color = name => style.getPropertyValue(name).trim();
  const axis = { stroke: color('--quiet'), font: '11px system-ui', grid: { stroke: color('--line'), width: 1 }, ticks: { show: false } };
  const small = value => (value >= 1000 ? `${value / 1000}k` : `${+value.toPrecision(3)}`);
  return {
    width,
    height: 130,
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { size: 6 } },
    scales: { y: { range: (_, low, high) => [0, (high || 1) * 1.1] } },
    axes: [
      { ...axis, size: 24, space: 70, values: (_, times) => times.map(at => formatTick(at, times[1] - times[0])) },
      { ...axis, size: 38, space: 30, values: (_, values) => values.map(small) },
    ],
    series: [{}, ...Object.keys(plot.lines).map((_, at) => (
      { stroke: color(`--curve-${at}`), width: 1.5, dash: dashes[at], points: { show: false } }
    ))],
    hooks: { setCursor: [({ cursor }) => setHovered(cursor.idx ?? null)] },
  };
}

/**
 * Formats an axis tick given in seconds. Seconds are shown only if ticks are less than a minute
 * apart.
 */
const formatTick = (at, step) => new Date(at * 1000).toTimeString().slice(0, step < 60 ? 8 : 5);

function useDark() {
  const query = matchMedia('(prefers-color-scheme: dark)');
  const [dark, setDark] = useState(query.matches);
  useEffect(() => {
    const change = () => setDark(query.matches);
    query.addEventListener('change', change);
    return () => query.removeEventListener('change', change);
  }, []);
  return dark;
}
