// The body of a message, or the result of a job: as readable JSON, as text or as hex, in parts if it is long.

import { getBytes, messagePath } from "./api.js";
import { h } from "./dom.js";
import { copy, download } from "./export.js";
import { bytes, number, readableJSON, visibleLines } from "./format.js";
import { attempt } from "./notifications.js";
import { empty, panel, quiet } from "./parts.js";
import { session } from "./session.js";

const partChars = 100_000, partBytes = 16_384; // of text and of hex; a browser takes seconds to lay out megabytes
const mostJSON = 16 << 20; // characters; longer JSON is shown as text
const mostColoured = 50_000;
const deepestIndent = 40;

const hex = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, "0"));

// bytesOf returns as much of the body as the API has put into a message.
export function bytesOf(message) {
  if (message.body_base64 === undefined) return new TextEncoder().encode(message.body ?? "");
  return Uint8Array.from(atob(message.body_base64), (c) => c.charCodeAt(0));
}

// preview is the beginning of a body, for a list.
export function preview(message) {
  if (message.body_base64) return hex(bytesOf(message).subarray(0, 48)).join(" ");
  return readableJSON((message.body ?? "").replace(/[ \t\r\n]+/g, " "));
}

function decode(data) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data);
  } catch {
    return null;
  }
}

// indentJSON returns null if string is not JSON. It changes only escapes and the space between tokens: parsing and printing would
// round long numbers, reorder keys, and drop repeated ones.
function indentJSON(string) {
  if (string.length > mostJSON) return null;
  try {
    JSON.parse(string);
  } catch {
    return null;
  }
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, deepestIndent))}`;
  try {
    return string.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
      switch (token) {
        case "{": case "[": depth++; return token + line();
        case "}": case "]": depth--; return line() + token;
        case ",": return token + line();
        case ":": return ": ";
        default: return token[0] === '"' ? readableJSON(token) : token.replace(/\s+/, "");
      }
    });
  } catch {
    return null; // too much for the browser's strings or patterns
  }
}

function colour(json) {
  const pieces = json.split(/("[^"\\]*(?:\\.[^"\\]*)*"|[\w.+-]+)/);
  return pieces.map((piece, i) => {
    if (i % 2 === 0) return piece;
    return h("span", { class: piece[0] !== '"' ? "literal" : pieces[i + 1][0] === ":" ? "key" : "string" }, visibleLines(piece));
  });
}

function hexDump(data, start) {
  const width = matchMedia("(max-width: 720px)").matches ? 8 : 16;
  const lines = [];
  for (let at = start; at < Math.min(data.length, start + partBytes); at += width) {
    const row = data.subarray(at, at + width);
    const letters = Array.from(row, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex(row).join(" ").padEnd(3 * width - 1)}  ${letters}`);
  }
  return lines.join("\n");
}

// textPart cuts between characters, not inside a pair of surrogates or a CR LF.
function textPart(string, part) {
  const cut = (at) => (at > 0 && /[\udc00-\udfff\n]/.test(string[at] ?? "") ? at + 1 : at);
  return string.slice(cut(part * partChars), cut((part + 1) * partChars));
}

export class Body {
  #part = 0;
  #shown = null; // the description of that part, which a refresh need not make again

  // load returns the whole body of a message that the API has returned.
  static async load(queue, message) {
    const data = message.body_truncated ? await getBytes(`${messagePath(message.ref)}/body`, { name: queue }) : bytesOf(message);
    return new Body(data, message.message_id);
  }

  // of returns a field that the API gives as text or as Base64, such as the result of a job. It is null if the field is empty.
  static of(object, field, id, title) {
    const data = bytesOf({ body: object[field], body_base64: object[`${field}_base64`] });
    return data.length > 0 ? new Body(data, `${id}-${field}`, title) : null;
  }

  constructor(data, id, title = "Body") {
    this.title = title;
    this.data = data;
    this.id = id;
    this.text = decode(data);
    this.json = this.text && indentJSON(this.text);
    this.modes = [this.json && "JSON", this.text !== null && "Text", "Hex"].filter(Boolean);
    this.binary = this.text === null || /[\0-\x08]/.test(this.text); // Protocol Buffers are often valid UTF-8
    this.mode = this.binary ? "Hex" : this.modes[0];
  }

  get #string() {
    return this.mode === "JSON" ? this.json : this.text;
  }

  #show(mode, part) {
    this.mode = mode;
    this.#part = part;
    this.#shown = null;
    getSelection().removeAllRanges();
    session.redraw();
  }

  #content() {
    if (this.mode === "Hex") return hexDump(this.data, this.#part * partBytes);
    if (this.mode === "JSON" && this.json.length <= mostColoured) return colour(this.json);
    return visibleLines(textPart(this.#string, this.#part));
  }

  async #copy() {
    await copy(this.mode === "Hex" ? hex(this.data).join("") : this.text);
    const what = this.title.toLowerCase();
    return `Copied the ${what} as ${this.mode === "Hex" ? "hex" : what === "body" ? "it was published" : "it was stored"}.`;
  }

  draw(title = this.title) {
    if (this.data.length === 0) return panel(title, empty("The body is empty", "This message has 0 bytes."));
    const parts = Math.ceil(this.mode === "Hex" ? this.data.length / partBytes : this.#string.length / partChars);
    const step = (label, part) => {
      const possible = part >= 0 && part < parts && part !== this.#part;
      return h("button", { "aria-disabled": !possible && "true", onclick: () => possible && this.#show(this.mode, part) }, label);
    };
    this.#shown ??= h("pre.body", { key: this.mode + this.#part, class: this.mode === "Hex" && "hex", tabindex: 0 }, this.#content());
    return panel(title, [
      this.#shown,
      h("footer", null, quiet([bytes(this.data.length), parts > 1 && `, part ${number(this.#part + 1)} of ${number(parts)}`]),
        parts > 1 && h("div.buttons", null,
          step("First", 0), step("Previous", this.#part - 1), step("Next", this.#part + 1), step("Last", parts - 1))),
    ], {
      actions: [
        h("div.segments", { role: "group", "aria-label": "Show as" }, this.modes.map((mode) =>
          h("button", { "aria-pressed": String(mode === this.mode), onclick: () => this.#show(mode, 0) }, mode))),
        h("button", { onclick: () => attempt(() => this.#copy()) }, "Copy"),
        h("button", { onclick: () => download(this.data, this.id, this.json ? "json" : this.binary ? "bin" : "txt") }, "Download"),
      ],
    });
  }
}
