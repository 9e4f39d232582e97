// The shell of the web UI: it opens the view that the address names, and keeps it up to date while the tab is visible.
//
// A view is a function of the address's parameters and of a signal that ends when the view is left. It returns
//   title    the name of the tab
//   load()   fetches what the view shows
//   draw()   describes it, see dom.js
//   behind() optional; says that a list in it is known to be out of date

import { current, href } from "./address.js";
import { get, root } from "./api.js";
import { chartRange } from "./chart.js";
import { closeDialog } from "./dialog.js";
import { h, render } from "./dom.js";
import { ignoreDoubleClicks } from "./doubleclick.js";
import { text, timeOfDay, visible } from "./format.js";
import { empty, heading } from "./parts.js";
import { session } from "./session.js";
import { themeButton } from "./theme.js";
import { amqpView } from "./views/amqp.js";
import { clientsView } from "./views/clients.js";
import { clusterView } from "./views/cluster.js";
import { exchangesView, exchangeView } from "./views/exchanges.js";
import { flowView } from "./views/flow.js";
import { flowsView } from "./views/flows.js";
import { jobView } from "./views/job.js";
import { jobsView } from "./views/jobs.js";
import { overviewView } from "./views/overview.js";
import { queueView } from "./views/queue.js";
import { queuesView } from "./views/queues.js";
import { schedulesView } from "./views/schedules.js";

const pause = 2000; // between the end of a refresh and the next

const sections = [
  ["", "Overview"], ["jobs", "Jobs"], ["queues", "Queues"], ["flows", "Flows"], ["exchanges", "Exchanges"], ["schedules", "Schedules"],
  ["clients", "Clients"], ["amqp", "AMQP"], ["cluster", "Cluster"],
];
const views = new Map([
  ["", { section: "", open: overviewView }],
  ["queues", { section: "queues", open: queuesView }],
  ["queue", { section: "queues", open: queueView }],
  ["message", { section: "queues", open: jobView }],
  ["jobs", { section: "jobs", open: jobsView }],
  ["job", { section: "jobs", open: jobView }],
  ["flows", { section: "flows", open: flowsView }],
  ["flow", { section: "flows", open: flowView }],
  ["exchanges", { section: "exchanges", open: exchangesView }],
  ["exchange", { section: "exchanges", open: exchangeView }],
  ["schedules", { section: "schedules", open: schedulesView }],
  ["clients", { section: "clients", open: clientsView }],
  ["amqp", { section: "amqp", open: amqpView }],
  ["cluster", { section: "cluster", open: clusterView }],
]);
const unknown = { open: () => ({ title: "Not found", load() {}, draw: () => missing("There is no such view.") }) };

const main = document.getElementById("main");
let visit = null; // the view of the present address, and how far it has got
let shownSubject = null; // what main shows; it stays while the next view loads
let live = true;
let timer = 0;

function open({ resetForms }) {
  visit?.left.abort();
  const { view, params } = current();
  const { section, open } = views.get(view) ?? unknown;
  const left = new AbortController();
  const subject = JSON.stringify([view, params.name, params.ref, params.job, params.seq, params.flow]);
  visit = { section, subject, left, resetForms, view: open(params, left.signal), loadedAt: null, failure: null };
  if (params.ref) visit.section = "queues"; // for a job that the page of its queue has led to
  if (params.flow) visit.section = "flows"; // also for the job of a step
  if (subject !== shownSubject) closeDialog();
  main.ariaBusy = "true";
  refresh();
}

async function refresh() {
  const v = visit;
  clearTimeout(timer);
  if (v.loading) {
    v.again = true;
    return;
  }
  v.loading = true;
  try {
    const { view } = current();
    const start = performance.now();
    session.overview = await get("overview", { range: view === "" ? chartRange() : null }, v.left.signal);
    session.roundTrip = performance.now() - start;
    await v.view.load();
    v.loadedAt = new Date();
    v.failure = null;
  } catch (error) {
    v.failure = error;
  }
  v.loading = false;
  if (v !== visit) return;
  if (v.again) timer = setTimeout(refresh);
  else if (live && !document.hidden) timer = setTimeout(refresh, pause);
  v.again = false;
  draw();
}

function draw() {
  drawFrame();
  const { view, subject, loadedAt, failure } = visit;
  if (!loadedAt && !failure) return;
  const gone = failure?.gone;
  const content = gone ? missing(failure.message) : loadedAt ? view.draw() : heading(text(view.title));
  const first = main.ariaBusy === "true";
  const keepSelection = !first && !gone && visit.changes === session.changes;
  visit.changes = session.changes;
  render(main, h("div.view", { key: subject, tabindex: -1 }, content), { keepSelection });
  main.classList.toggle("stale", Boolean(failure) && !gone);
  if (first) arrive();
}

// arrive does what a browser does when a new page has loaded.
function arrive() {
  main.ariaBusy = "false";
  if (visit.resetForms) for (const form of main.querySelectorAll("form")) form.reset();
  if (visit.subject !== shownSubject && shownSubject !== null) {
    main.querySelector("h1")?.focus({ preventScroll: true });
    scrollBack(history.state?.scroll ?? 0);
  } else if (document.activeElement?.matches("footer a")) {
    const list = document.activeElement.closest(".panel"); // its next page is read from the top
    list.focus({ preventScroll: true });
    if (list.getBoundingClientRect().top < 0) list.scrollIntoView();
  }
  shownSubject = visit.subject;
}

// scrollBack notes if the view is still too short for y. A slow search may yet fill it.
function scrollBack(y) {
  scrollTo(0, y);
  visit.short = scrollY < y && { y, reached: scrollY };
}

function redraw() {
  const { short } = visit;
  const untouched = short && short.reached === scrollY;
  draw();
  if (untouched) scrollBack(short.y);
}

function missing(message) {
  const list = ["flows", "exchanges"].includes(visit.section) ? visit.section : "queues";
  return [heading("Not found"), empty(text(message), ["It may have been deleted. ",
    h("a", { href: href(list) }, `See all ${list}`), "."])];
}

function drawFrame() {
  const { section, failure, loadedAt, view } = visit;
  const problems = Object.values(session.overview?.problem_counts ?? {}).reduce((sum, n) => sum + n, 0);
  const severity = session.overview?.problems[0]?.severity;
  const broken = failure && !failure.gone;
  const behind = !failure && view.behind?.();
  document.title = `${problems ? `(${problems}) ` : ""}\u2068${visible(view.title)}\u2069 · bourse`;

  const unused = unusedSections(session.overview ?? {});
  const shown = sections.filter(([name]) => name === section || !unused[name]);
  render(document.getElementById("sections"), shown.map(([name, label]) =>
    h("a", { key: label, href: href(name), "aria-current": name === section && "page" }, label,
      name === "" && problems > 0 && h("span.count", { class: severity, title: "Problems" }, problems > 99 ? "99+" : problems))));

  render(document.getElementById("controls"), [
    vhostMenu(session.overview?.vhosts ?? []),
    session.overview?.read_only && h("span.badge", { title: "This web UI is configured as read-only" }, "Read-only"),
    h("button.plain", { id: "live", title: live ? "Stop refreshing" : "Refresh every two seconds", onclick: toggleLive },
      h("span.dot", { class: broken ? "error" : live && !behind && "good" }),
      !live ? "Frozen" : behind ? "Behind" : !broken ? "Live" : failure.offline ? "Offline" : "Error"),
    themeButton(drawFrame),
  ]);

  render(document.getElementById("connection"), broken && h("p.banner.error", null,
    h("span", null, h("strong", null, text(failure.message)), loadedAt && ` Last updated at ${timeOfDay(loadedAt)}.`),
    h("button", { onclick: refresh }, "Try again")));
}

// A broker without a queue of its own shows its empty sections, since they say how to begin.
function unusedSections({ queues, clients, amqp_connections, has_flows, restricted, schedules, cluster }) {
  const inUse = queues !== 1;
  return {
    flows: restricted || (inUse && !has_flows), schedules: inUse && !schedules, cluster: inUse && !cluster,
    clients: !clients, amqp: amqp_connections === undefined,
  };
}

// Each virtual host has a web UI of its own.
function vhostMenu(vhosts) {
  const go = (event) => location.assign(new URL(vhosts[event.target.selectedIndex].url ?? "", root));
  return vhosts.length > 0 && h("select", { id: "vhost", key: "vhost", title: "Virtual host", "aria-label": "Virtual host", onchange: go },
    vhosts.map(({ name, url }) => h("option", { key: name, selected: !url }, visible(name))));
}

function toggleLive() {
  live = !live;
  if (live) refresh();
  else clearTimeout(timer);
  drawFrame();
}

session.redraw = redraw;
session.reload = refresh;

ignoreDoubleClicks();
history.scrollRestoration = "manual";
addEventListener("hashchange", () => open({ resetForms: true }));
addEventListener("addressreplaced", () => open({ resetForms: false }));
document.addEventListener("visibilitychange", () => (live && !document.hidden ? refresh() : clearTimeout(timer)));
document.getElementById("skip").addEventListener("click", () => main.focus());
main.addEventListener("click", (event) => {
  if (event.target.closest("a")) history.replaceState({ scroll: scrollY }, ""); // for the way back
});
addEventListener("keydown", (event) => {
  const search = main.querySelector("input[type=search]");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || !search || event.target.closest("input, textarea, select, dialog")) return;
  event.preventDefault();
  search.focus();
});
open({ resetForms: true });
