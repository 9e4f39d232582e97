// The web UI's only dialog. It asks for confirmation before an action, and shows the forms.

import { Failure } from "./api.js";
import { h, render } from "./dom.js";
import { text } from "./format.js";
import { notify, notifyFailure } from "./notifications.js";
import { options, submitted } from "./parts.js";
import { session } from "./session.js";

const dialog = document.getElementById("dialog");
let asking = null; // the AbortController of the open question
let serial = 0;

dialog.addEventListener("close", () => dialog.open || asking.abort());

export const closeDialog = () => dialog.close();

// ask opens the dialog. The question has
//   title, content, confirm   what it says, and the label of its button; without confirm it can only be closed
//   fields                    each {name, label, hint, value, choices, lines} and attributes of an input
//   danger                    the action destroys something, so the focus starts on the way out
//   run(values, warn)         the action; it returns what to tell. If it throws, the dialog stays and shows why.
//                             warn(field, message) throws, unless the user has confirmed these values after that warning.
//   alternative               {label, run}: a second destructive action, which Enter in a field never starts
// ask returns {signal, update}: the signal ends when the dialog is closed, and update changes the question.
export function ask(question) {
  asking?.abort();
  const { signal } = (asking = new AbortController());
  const key = ++serial;
  const warned = new Set();

  function update(changes) {
    if (signal.aborted) return;
    const { title, content, confirm, fields = [], danger, alternative, busy, failure } = Object.assign(question, changes);
    render(dialog, h("form", { key, onsubmit: submitted(submit) },
      h("h2", { id: "dialog-title" }, title),
      content && h("div.content", { "aria-live": "polite" }, content),
      fields.length > 0 && h("div.fields", null, fields.map((f) => field(f, failure))),
      failure && h("p.banner.error", { id: "dialog-error", role: "alert" }, text(inWords(failure, fields))),
      h("div.buttons", null,
        alternative && h("button.danger.aside", {
          key: "alternative", type: "button", "aria-disabled": busy && "true", onclick: (event) => submit(event.target.form, alternative),
        }, alternative.label),
        h("button", { key: "close", type: "button", autofocus: danger, onclick: closeDialog }, confirm ? "Back" : "Close"),
        confirm && h("button", { key: "confirm", class: danger ? "danger solid" : "primary", "aria-disabled": busy && "true" },
          confirm, failure?.type === "warning" && " anyway"))));
  }

  async function submit(form, action = question.confirm && question) {
    if (question.busy || !action) return;
    const values = Object.fromEntries([...form.elements].filter((e) => e.name).map((e) => [e.name, e.value]));
    function warn(field, message) {
      const warning = JSON.stringify([message, values]);
      if (warned.has(warning)) return;
      warned.add(warning);
      throw new Failure({ type: "warning", field, message });
    }
    update({ busy: true, failure: null });
    try {
      const broken = Object.keys(values).find((name) => !values[name].isWellFormed());
      if (broken) throw invalid(broken, "The text has half of a surrogate pair. Was it truncated inside an emoji?");
      const told = await action.run(values, warn);
      if (!signal.aborted) closeDialog();
      if (told) notify(told);
    } catch (failure) {
      if (signal.aborted) notifyFailure(failure);
      update({ busy: false, failure });
      form.querySelector("[aria-invalid]")?.focus();
    }
    session.changed();
  }

  update();
  if (!dialog.open) dialog.showModal();
  return { signal, update };
}

// inWords adapts an error of the API to the form, whose fields have labels and whose durations are seconds.
function inWords({ field, message }, fields) {
  const label = fields.find(({ name }) => name === field?.split(".")[0])?.label;
  if (!label) return message;
  return message.replace(/^[\w.]+/, (word) => (word.endsWith(field) ? `“${label}”` : word))
    .replace("is a JSON string ", "is ").replace("a number of milliseconds", "a number of seconds");
}

function field({ label, hint, value, choices, lines, half, ...attributes }, failure) {
  if (failure?.field?.split(".")[0] === attributes.name) {
    Object.assign(attributes, { "aria-invalid": "true", "aria-describedby": "dialog-error" });
  }
  const typed = { autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes };
  const control = choices ? h("select", attributes, options(choices, value))
    : lines ? h("textarea", { rows: lines, ...typed }, value)
    : h("input", { value, ...typed });
  return h("label", { key: attributes.name, class: half && "half" }, label, control, hint && h("small", null, hint));
}

export const invalid = (field, message) => new Failure({ type: "invalid", field, message });

// wholeNumber returns what was typed into a number field. It is undefined, which JSON leaves out, if the field is empty.
export function wholeNumber(field, typed) {
  if (!typed) return undefined;
  if (!Number.isSafeInteger(Number(typed))) throw invalid(field, `${typed} is not a whole number of at most ${Number.MAX_SAFE_INTEGER}.`);
  return Number(typed);
}

// durationOf returns what was typed into a duration field, for the API to parse. A number without a unit is seconds.
export function durationOf(typed) {
  const trimmed = typed.trim();
  return /^[\d.]+$/.test(trimmed) ? `${trimmed}s` : trimmed || undefined;
}

// warnUnlessJSON is for the field "body" of a job. It does not refuse, since a kind may have another codec.
export function warnUnlessJSON(body, warn) {
  try {
    JSON.parse(body);
  } catch (error) {
    warn("body", `The body is not JSON: ${error.message}. A handler that expects JSON will reject the job.`);
  }
}

// parseHeaders returns the object that was typed into the field "headers".
export function parseHeaders(typed) {
  let headers;
  try {
    headers = JSON.parse(typed.trim() || "{}");
  } catch (error) {
    throw invalid("headers", `The headers are not JSON: ${error.message}.`);
  }
  if (typeof headers !== "object" || !headers || Array.isArray(headers)) {
    throw invalid("headers", 'The headers must be a JSON object, such as {"tenant": "acme"}.');
  }
  return headers;
}

const kindHeader = "bourse.kind";

// withHeaders returns the JSON of request with the headers as they were typed. JSON.parse would round integers beyond 2^53.
// A kind, if given, joins them.
export function withHeaders(request, typed, kind) {
  const parsed = parseHeaders(typed);
  let headers = typed.trim() || "{}";
  if (kind) {
    if (Object.hasOwn(parsed, kindHeader)) throw invalid("kind", `The headers have ${kindHeader} too. Give the kind only once.`);
    headers = `{"${kindHeader}":${JSON.stringify(kind)}${Object.keys(parsed).length > 0 ? "," : ""}${headers.slice(1)}`;
  }
  const rest = JSON.stringify(request).slice(1);
  return `{"headers":${headers}${rest === "}" ? "" : ","}${rest}`;
}
