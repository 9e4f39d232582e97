// Small charts of the history that the API keeps: a point every five seconds, for five minutes.

import { h } from "./dom.js";
import { number, rate, timeOfDay } from "./format.js";

const width = 300, height = 60, shortestSpan = 60e3;

const series = [
  { name: "published", label: "Published" },
  { name: "delivered", label: "Delivered" },
  { name: "acked", label: "Acked", tone: "good" },
  { name: "failed", label: "Failed", tone: "warning" },
  { name: "dead", label: "Dead-lettered", tone: "error" },
];

// charts shows each rate, and how many messages are ready.
export function charts(history, rates, ready) {
  const times = history.times.map((time) => new Date(time).getTime());
  return h("div.charts", null,
    series.map((s) => chart(s, rates[s.name], times, history[s.name], (n) => `${rate(n)}/s`)),
    chart({ label: "Ready" }, ready, times, history.ready, number));
}

function chart({ label, tone }, latest, times, values, format) {
  const peak = Math.max(latest, ...values);
  const span = Math.max(shortestSpan, times.at(-1) - times[0] || 0);
  const x = (i) => Math.round(width * (1 - (times.at(-1) - times[i]) / span));
  const y = (value) => (height - 1 - (height - 6) * (value / (peak || 1))).toFixed(1);
  const line = values.map((value, i) => `${i ? "L" : "M"}${x(i)} ${y(value)}`).join("");
  const caption = values.length < 2 ? ["collecting…"] : [`${Math.round(span / 60e3)} min`, `peak ${format(peak)}`];
  return h("figure.chart", { key: label, class: tone },
    h("figcaption", null, h("span.label", null, label), h("strong", null, format(latest))),
    h("svg", { viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", role: "img", "aria-label": [label, ...caption].join(", ") },
      values.length > 1 && [
        h("path.area", { d: `${line}V${height}H${x(0)}Z` }),
        h("path.line", { d: line }),
        values.map((value, i) => i > 0 && h("rect", { x: x(i - 1), width: Math.max(0, x(i) - x(i - 1)), height },
          h("title", null, `${timeOfDay(times[i])}: ${format(value)}`))),
      ]),
    h("small", null, caption.map((words) => h("span", null, words))));
}
