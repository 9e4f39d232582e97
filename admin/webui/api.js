// Calls of the JSON API, relative to the page. A name goes into the query, as in queues/-?name=..: browsers and proxies rewrite paths.

import { query } from "./address.js";

const readTimeout = 30e3;

// Failure is an error of the API, with its type and field. Type "connection": no answer came. "foreign": something else answered.
export class Failure extends Error {
  constructor({ type, message, field }, result) {
    super(message);
    Object.assign(this, { type, field, result });
  }

  get gone() {
    return this.type === "not_found" || this.type === "queue_gone";
  }
}

async function call(method, path, params, { body, signal, raw }) {
  const url = new URL(path + query(params), location.href);
  url.username = url.password = ""; // fetch refuses an address with a login
  const headers = body ? { "Content-Type": "application/json" } : {};
  const signals = [signal, method === "GET" && !raw && AbortSignal.timeout(readTimeout)].filter(Boolean);
  let response, content;
  try {
    response = await fetch(url, { method, headers, body, cache: "no-store", redirect: "manual", signal: AbortSignal.any(signals) });
    content = await response.arrayBuffer();
  } catch (error) {
    if (signal?.aborted) throw error;
    const open = method === "GET" ? "" : " The change may or may not have been applied.";
    throw new Failure({ type: "connection", message: `The server is not responding.${open}` });
  }
  const type = response.headers.get("Content-Type") ?? "";
  if (response.status === 204) return null;
  if (raw && response.ok && type === "application/octet-stream") return new Uint8Array(content);
  const answer = type.startsWith("application/json") ? parse(content) : null;
  if (answer && response.ok) return answer;
  if (answer?.error?.type) throw new Failure(answer.error, answer.result);
  const status = response.status ? `HTTP ${response.status}` : "a redirect";
  const advice = response.status >= 500 ? "A proxy may be unable to reach it." : "If your session has expired, reload the page.";
  throw new Failure({ type: "foreign", message: `The response is not from the broker (${status}). ${advice}` });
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
