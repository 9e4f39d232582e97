// Pieces that several views use: headings, tables, tabs, links and the like.

import { go, href } from "./address.js";
import { h } from "./dom.js";
import { number, text, visible } from "./format.js";
import { session } from "./session.js";

export function heading(title, { above, badges, below, actions } = {}) {
  return h("div.heading", null,
    h("div", null, above && h("nav.crumbs", { "aria-label": "You are in" }, above),
      h("div.title", null, h("h1", { tabindex: -1 }, title), badges), below && h("p.below", null, below)),
    h("div.buttons", null, actions));
}

// panel is a card with a title. Its tabindex lets it take the focus from a row that goes away.
export function panel(title, content, { actions, style, key = title } = {}) {
  return h("section.panel", { key, class: style, tabindex: -1 },
    title && h("header", null, h("h2", null, title), h("div.buttons", null, actions)),
    content);
}

const busy = new WeakSet(); // the buttons whose action is under way

// change is a button that changes the broker. A read-only web UI has none. With a key it keeps the focus when its label changes.
export function change(label, action, style, key = label) {
  async function onclick({ currentTarget: button }) {
    if (busy.has(button)) return;
    busy.add(button);
    try {
      await action();
    } finally {
      busy.delete(button);
    }
  }
  return session.writable && h("button", { key, class: style, type: "button", onclick }, label);
}

// empty says that there is nothing, and what to do next.
export function empty(title, advice, code, action) {
  return h("div.empty", null, h("h3", null, title), h("p", null, advice), code && h("pre", { tabindex: 0 }, code), action);
}

export const quiet = (content) => h("span.quiet", null, content);
export const badge = (content, tone) => h("span.badge", { class: tone }, content);
export const count = (n, format = number) => (n ? format(n) : h("span.quiet.zero", null, "0"));
export const queueLink = (name, params) => h("a", { href: href("queue", { name, ...params }) }, text(name));
export const shardLink = (name) => h("a", { href: href("queue", { name }), title: visible(name) }, name.split(".").at(-1));

// jobLink takes the queue to which the job belongs. Without one, the page of the job searches all queues.
export const jobLink = (name, job, label = text(job)) => h("a", { href: href("job", { name, job }) }, label);

// kindLink narrows the list that params describe to one kind.
export const kindLink = (kind, params) =>
  kind && h("a.clip", { href: href("queue", { ...params, kind }), title: "Show only this kind" }, text(kind));

export const exchangeLink = (name) => (name ? h("a", { href: href("exchange", { name }) }, text(name)) : quiet("(default)"));

// outdated stands beside the result of a search that is behind its queue, see search.js.
export function outdated(since) {
  return [quiet(` Jobs have changed since ${since}. `), h("button.plain", { onclick: () => session.changed() }, "Search again")];
}

// goString is name as a string of Go, for the examples on empty pages.
export const goString = (name) => text(JSON.stringify(name));

// table has a row for each item. A column is {label, cell(item), style, head, sorted}; false leaves it out. On a narrow screen each row
// is a card, in which the labels stand beside the values.
export function table(items, keyOf, columns) {
  columns = columns.filter(Boolean);
  return h("div.list", { tabindex: -1 }, h("table", null,
    h("thead", null, h("tr", null, columns.map((c) =>
      h("th", { key: c.label, scope: "col", class: c.style, "aria-sort": c.sorted }, c.head ?? c.label)))),
    h("tbody", null, items.map((item) =>
      h("tr", { key: keyOf(item) }, columns.map((c) =>
        h("td", { key: c.label, class: c.style, "data-label": c.label }, c.cell(item))))))));
}

// facts lists pairs of a label and a value. A pair without a value is left out.
export function facts(pairs) {
  return h("dl.facts", null, pairs.filter(([, value]) => value || value === 0).map(([label, value]) =>
    h("div", { key: label }, h("dt", null, label), h("dd", null, value))));
}

// progress shows how far a job has come. Without a total there is no bar.
export function progress({ done, total }) {
  if (!total) return done !== 0 && h("small.clip", null, `${number(done)} done`);
  return h("div.progress", null, h("progress", { value: done, max: total, "aria-label": "Progress" }),
    h("small", null, `${number(done)} of ${number(total)}`));
}

// cursorPager leads to the first and the next page of a list that has a cursor. params describe its first page.
export function cursorPager(view, params, { after, next, shown }) {
  const step = (label, to, possible) =>
    h("a.button", { key: label, href: href(view, { ...params, after: to }), "aria-disabled": !possible && "true" }, label);
  return (after || next) && h("footer", null, quiet(`${number(shown)} on this page`),
    h("div.buttons", null, step("First", null, after), step("Next", next ?? after, next)));
}

// tiles shows figures, each {label, value, note, link, tone}.
export function tiles(figures) {
  return h("div.tiles", null, figures.filter(Boolean).map(({ label, value, note, link, tone }) =>
    h(link ? "a.tile" : "div.tile", { key: label, href: link, class: tone },
      h("span.label", null, label), h("strong", null, value), note && h("small", null, note))));
}

// tabs is a row of links, each {label, link, count, more, current}. With more, the count is a lower bound.
export function tabs(name, links, style) {
  return h("nav.tabs", { "aria-label": name, class: style }, links.map(({ label, link, count, more, current }) =>
    h("a", { key: label, href: link, class: count === 0 && !more && !current && "none", "aria-current": current && "true" },
      label, count !== undefined && h("span.count", null, number(count), more && "+"))));
}

export const pageSize = 50;

// pager leads to the pages before and after one of a list whose answer has total and offset.
export function pager(view, params, { total, offset }) {
  if (total <= pageSize && offset === 0) return null;
  const step = (label, to, possible) => h("a.button", {
    key: label, href: href(view, { ...params, offset: (possible ? to : offset) || null }), "aria-disabled": !possible && "true",
  }, label);
  return h("footer", null,
    quiet(`${number(Math.min(offset + 1, total))} to ${number(Math.min(offset + pageSize, total))} of ${number(total)}`),
    h("div.buttons", null,
      step("Previous", Math.max(0, Math.min(offset, total) - pageSize), offset > 0),
      step("Next", offset + pageSize, offset + pageSize < total)));
}

let typing = 0;

// searchForm narrows a list while the user types. more are further controls, whose names are parameters too.
export function searchForm(view, params, placeholder, more) {
  const search = (form) => {
    clearTimeout(typing);
    if (form.isConnected) go(view, { ...params, ...Object.fromEntries(new FormData(form)), offset: null }, { replace: true });
  };
  const oninput = ({ currentTarget }) => {
    clearTimeout(typing);
    typing = setTimeout(search, 200, currentTarget);
  };
  return h("form.toolbar", { role: "search", oninput, onsubmit: submitted(search) },
    h("input", { type: "search", name: "search", value: params.search, placeholder, "aria-label": placeholder, autocomplete: "off" }),
    more);
}

// submitted makes a listener that hands the form to handle, in place of the browser's own submit.
export function submitted(handle) {
  return (event) => {
    event.preventDefault();
    handle(event.currentTarget);
  };
}

// options are those of a select, from pairs of value and label.
export function options(pairs, chosen) {
  return pairs.map(([value, label]) => h("option", { value, selected: value === (chosen ?? "") }, label));
}
