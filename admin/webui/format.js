// Numbers, times and users' text as the web UI shows them.

import { h } from "./dom.js";

// Characters that are invisible, or that reorder their neighbours. The two joiners stay: emoji and several scripts need them.
const hidden = /(?![\u200c\u200d])[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu;

const codeOf = (c) => `‹U+${c.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}›`;

// visible replaces each hidden character with its code, such as ‹U+202E›.
export function visible(string) {
  return string.replace(hidden, codeOf);
}

// visibleLines is visible for a text that keeps its line breaks and tabs.
export function visibleLines(string) {
  return string.replaceAll("\r\n", "\n").replace(/[^\n\t]+/g, visible);
}

// text shows what a user has named or published. Its writing direction ends where it ends. Spaces alone would leave a blank.
export function text(string) {
  return h("bdi", null, visible(String(string)).replace(/^\s+$/, (spaces) => Array.from(spaces, codeOf).join("")));
}

// readableJSON decodes the escapes that JSON does not need: Go writes & as \u0026, and Python ü as \u00fc. A hidden character keeps its
// escape. string may be only the beginning of a value, and stays as it is if it does not begin like JSON.
export function readableJSON(string) {
  if (!/^\s*["[{]/.test(string)) return string;
  return string.replace(/\\(?:u[dD][89abAB]\p{AHex}{2}\\u[dD][c-fC-F]\p{AHex}{2}|u\p{AHex}{4}|["\\/])/gu, (escape) => {
    const character = JSON.parse(`"${escape}"`);
    return character === '"' || character === "\\" || visible(character) !== character ? escape : character;
  });
}

const grouped = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

export const number = (n) => grouped.format(n);
export const plural = (n, noun) => `${number(n)} ${noun}${n === 1 ? "" : "s"}`;
export const rate = (n) => (n >= 100 ? number(Math.round(n)) : n > 0 && n < 0.1 ? n.toPrecision(1) : number(Math.round(n * 10) / 10));

export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  for (; n >= 1024 && unit < units.length - 1; unit++) n /= 1024;
  return `${n >= 1000 ? number(Math.round(n)) : short.format(n)} ${units[unit]}`;
}

// duration gives the two largest units, such as "3 h 20 min".
export function duration(ms) {
  const units = [["d", 86400e3], ["h", 3600e3], ["min", 60e3], ["s", 1e3]];
  const first = units.findIndex(([, size]) => ms >= size);
  if (first < 0) return `${short.format(ms)} ms`;
  const [[name, size], smaller] = units.slice(first);
  const rest = smaller ? Math.floor((ms % size) / smaller[1]) : 0;
  return `${number(Math.floor(ms / size))} ${name}${rest ? ` ${rest} ${smaller[0]}` : ""}`;
}

const calendar = new Intl.DateTimeFormat("en-GB", {
  year: "numeric", month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", timeZoneName: "short",
});

export const timeOfDay = (time) => new Date(time).toLocaleTimeString("en-GB");

// relative says how long before or after now a time is. Both are the broker's: the browser's clock may differ.
export function relative(time, now) {
  const ms = new Date(time) - new Date(now);
  const words = Math.abs(ms) < 1000 ? "now" : ms < 0 ? `${duration(-ms)} ago` : `in ${duration(ms)}`;
  return h("time", { datetime: time, title: calendar.format(new Date(time)) }, words);
}

// moment is relative, followed by the date and time in the browser's zone.
export function moment(time, now) {
  return [relative(time, now), " ", h("small", null, calendar.format(new Date(time)))];
}

export const limit = (n) => (n < 0 ? "no limit" : number(n));

export function retryPause(retry) {
  if (!retry) return "none";
  const { pauses_ms, min_ms, max_ms, factor, jitter, at_tail } = retry;
  const growing = () => (max_ms > min_ms ? `${duration(min_ms)} to ${duration(max_ms)}, times ${factor ?? 2}` : duration(min_ms ?? 0));
  return [
    pauses_ms?.length ? pauses_ms.map(duration).join(", ") : growing(),
    jitter > 0 && `, ± ${Math.round(100 * jitter)} %`,
    at_tail && ", then to the end of the queue",
  ];
}

const reasons = new Map([
  ["rejected", "rejected"],
  ["delivery_limit", "out of retries"],
  ["expired", "expired"],
  ["maxlen", "evicted from a full queue"],
  ["cycle", "dead-letter cycle"],
  ["unroutable", "no dead-letter queue"],
  ["orphan", "not awaited by its flow"],
]);

// decoded returns a field that the API gives as Base64 if it is not UTF-8. Such bytes become U+FFFD.
export function decoded(object, field) {
  const encoded = object[`${field}_base64`];
  return encoded ? new TextDecoder().decode(Uint8Array.from(atob(encoded), (c) => c.charCodeAt(0))) : object[field];
}

// lastError returns the error of the latest failed attempt of a message or job, if it has one.
export const lastError = (message) => decoded(message, "last_error");

export function reason(code) {
  return h("span.badge.error", { title: visible(code) }, reasons.get(code) ?? text(code));
}
