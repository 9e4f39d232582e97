// Data that leaves the web UI: the clipboard, downloads, and lists of jobs as CSV.

import { attemptsInList } from "./attempts.js";
import { lastError, plural } from "./format.js";
import { findJobs } from "./search.js";

const mostRows = 10000, mostBodyBytes = 4096, mostRequests = 100;

export async function copy(string) {
  if (navigator.clipboard) return navigator.clipboard.writeText(string);
  // Browsers have that interface only with HTTPS and on localhost.
  const fill = (event) => {
    event.clipboardData.setData("text/plain", string);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const copied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!copied) throw new Error("The browser does not let the page copy. Use Download.");
}

// download saves content as a file. Its name has no characters that could disguise what it is.
export function download(content, name, extension) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  link.download = `${name.replace(/[^\w-]+/g, "_").slice(0, 100)}.${extension}`;
  link.click();
  setTimeout(URL.revokeObjectURL, 60e3, link.href);
}

// cell quotes a value. A spreadsheet takes a cell for a formula if it begins with = + - or @, and an apostrophe prevents that. Where
// the separator is not the comma it overlooks the quotes, so a cell may also begin after a semicolon, a tab or a line break.
function cell(value) {
  const safe = String(value ?? "").replace(/(^|[;\t\r\n])(?=[ "\0]*[=+\-@＝＋－＠])|^(?=[\t\r\n])/g, "$1'");
  return `"${safe.replaceAll('"', '""')}"`;
}

// A job that was replayed keeps its deaths.
const ifDead = (value) => (m) => (m.state === "dead" ? value(m) : null);

const columns = {
  message_id: (m) => m.message_id,
  state: (m) => m.state,
  arrived_at: (m) => m.enqueued_at, // a dead letter has arrived in its queue by its death
  exchange: (m) => m.exchange,
  routing_key: (m) => m.routing_key,
  deliveries: (m) => Math.max(m.deliveries ?? 0, attemptsInList(m)),
  died_in: ifDead((m) => m.died_in ?? m.queue),
  reason: ifDead((m) => m.reason),
  note: ifDead(lastError),
  headers: (m) => m.headers && JSON.stringify(m.headers),
  body_size: (m) => m.body_size,
  body_truncated: (m) => m.body_truncated ?? false,
  body: (m) => m.body,
  body_base64: (m) => m.body_base64,
  waiting: (m) => m.waiting,
  last_error: lastError,
  kind: (m) => m.kind,
  queue: (m) => m.queue,
  attempts: attemptsInList,
  due: (m) => m.due ?? m.ready_at,
  tenant: (m) => m.group_id,
};

// exportJobs downloads the jobs that match, and returns what to tell.
export async function exportJobs(filter) {
  const { jobs, next, unreadable, unavailable } = await findJobs(filter, { limit: mostRows, preview: mostBodyBytes, mostRequests });
  const rows = [Object.keys(columns), ...jobs.map((job) => Object.values(columns).map((value) => cell(value(job))))];
  // Without the byte order mark Excel does not read UTF-8.
  download(`\ufeff${rows.join("\r\n")}\r\n`, filter.shard ?? filter.queue ?? "jobs", "csv");
  const exported = plural(jobs.length, "job");
  return [
    next ? `Exported the first ${exported}. More may match.` : `Exported ${exported}.`,
    unreadable > 0 && ` ${plural(unreadable, "job")} cannot be read in full.`,
    unavailable.size > 0 && ` This leaves out ${plural(unavailable.size, "queue")} without a majority.`,
  ];
}
