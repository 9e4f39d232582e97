// Calls of the JSON API, below the page. A name goes into the query, as in queues/-?name=..: browsers and proxies rewrite paths.

import { query } from "./address.js";

const readTimeout = 30e3;
const longestQuote = 200; // characters of a foreign answer

// Behind middleware that redirects to a trailing slash, start.js loads the modules as NAME/?slash. Calls then need that slash too.
const slash = import.meta.url.endsWith("?slash") ? "/" : "";

// root is the address of the handler. Unlike that of the page, it always ends in a slash.
export const root = new URL(slash ? "../../" : "../", import.meta.url);

// Failure is an error of the API, with its type and field. Type "connection": no answer came. "foreign": something else answered.
export class Failure extends Error {
  constructor({ type, message, field }, result) {
    super(message);
    Object.assign(this, { type, field, result });
  }

  get gone() {
    return ["not_found", "queue_gone", "no_exchange"].includes(this.type);
  }

  get offline() {
    return ["connection", "foreign", "closed", "disconnected"].includes(this.type);
  }
}

async function call(method, path, params, { body, signal, raw }) {
  const url = new URL(path + slash + query(params), root);
  const headers = body ? { "Content-Type": "application/json" } : {};
  const signals = [signal, method === "GET" && !raw && AbortSignal.timeout(readTimeout)].filter(Boolean);
  let response, content;
  try {
    response = await fetch(url, { method, headers, body, cache: "no-store", redirect: "manual", signal: AbortSignal.any(signals) });
    content = await response.arrayBuffer();
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Failure({ type: "connection", message: `The server is not responding.${outcome(method)}` });
  }
  const type = response.headers.get("Content-Type") ?? "";
  if (response.status === 204) return null;
  if (raw && response.ok && type === "application/octet-stream") return new Uint8Array(content);
  const answer = type.startsWith("application/json") ? parse(content) : null;
  if (answer && response.ok) return answer;
  if (answer?.error?.type) throw new Failure(answer.error, answer.result);
  const words = type.startsWith("text/plain") ? new TextDecoder().decode(content) : answer?.message ?? answer?.error;
  throw new Failure({ type: "foreign", message: await explain(method, response.status, words) });
}

const outcome = (method) => (method === "GET" ? "" : " The change may or may not have been applied.");

// explain says what it means that something in front of the broker has answered, with these words. A redirect has the status 0.
async function explain(method, status, words) {
  const quote = typeof words === "string" && words.trim().replace(/\s+/g, " ").slice(0, longestQuote);
  const answer = status ? `HTTP ${status}${quote ? `: ${quote}` : ""}` : "a redirect";
  const foreign = `The response is not from the broker (${answer}).`;
  if (status >= 500 || status === 408) return `${foreign} A proxy or middleware may have failed or timed out.${outcome(method)}`;
  if (status === 413) return `${foreign} A proxy or middleware limits the size of requests.`;
  if (status === 429) return `${foreign} A proxy or middleware limits the rate of requests.`;
  // An expired session and a missing CSRF token can get the same answer. But with the former, reading fails too.
  const reads = method !== "GET" && await get("overview").then(() => true, () => false);
  if (!reads) return `${foreign} If your session has expired, reload the page.`;
  if (status >= 200 && status < 300) return foreign + outcome(method);
  const refused = `The application lets you read, but refused this change before it reached the broker (${answer}).`;
  if (status === 404 || status === 405) return `${refused} It must route ${method} requests below ${root.pathname} to admin.Handler.`;
  return `${refused} If its CSRF middleware did that, exempt ${root.pathname} from it: the web UI sends no token, and has its own ` +
    "protection. See “In your router” in docs/reference/web-ui.md.";
}

function parse(content) {
  try {
    return JSON.parse(new TextDecoder().decode(content));
  } catch {
    return null;
  }
}

export const get = (path, params, signal) => call("GET", path, params, { signal });
export const getBytes = (path, params) => call("GET", path, params, { raw: true });

// send makes a change. body is an object, or a string that is JSON already.
export function send(method, path, params, body, signal) {
  return call(method, path, params, { body: typeof body === "object" && body ? JSON.stringify(body) : body, signal });
}

export const messagePath = (ref) => `queues/-/messages/${encodeURIComponent(ref)}`;
