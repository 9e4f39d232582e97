// The dialog that edits the body and the headers of a message.

import { send } from "./api.js";
import { ask, parseHeaders, warnUnlessJSON, withHeaders } from "./dialog.js";
import { h } from "./dom.js";

const mostEdited = 1 << 20;

const base64 = (data) => btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(""));

// editable returns the body as a textarea can hold it, and the way back. A textarea turns every line break into LF.
function editable({ text, binary, data }) {
  if (!binary && !text.includes("\r")) return { label: "Body", value: text, request: (body) => ({ body }) };
  if (!binary && !/\r(?!\n)|(?<!\r)\n/.test(text)) {
    return { label: "Body", value: text.replaceAll("\r", ""), request: (body) => ({ body: body.replaceAll("\n", "\r\n") }) };
  }
  return { label: "Body, as Base64", value: base64(data), request: (body) => ({ body_base64: body.replace(/\s/g, "") }) };
}

// askToEdit sends only what was changed, together with what that was when the dialog opened.
export function askToEdit(path, name, { kind, headers = {}, header_types = {} }, body) {
  const content = body.data.length <= mostEdited && editable(body);
  const shown = JSON.stringify(headers, null, 2);
  ask({
    title: "Edit the message",
    content: h("p", null, "It keeps its ID and its position.", !content && " A body of more than 1 MiB cannot be edited here."),
    confirm: "Save",
    fields: [
      content && { name: "body", label: content.label, value: content.value, lines: 10 },
      { name: "headers", label: "Headers, as JSON", value: shown, lines: 4 },
    ].filter(Boolean),
    async run(typed, warn) {
      const bodyChanged = content && typed.body !== content.value, headersChanged = typed.headers !== shown;
      if (!bodyChanged && !headersChanged) return "Nothing was changed.";
      const request = bodyChanged ? content.request(typed.body) : {};
      if (request.body !== undefined && (kind || body.json)) warnUnlessJSON(request.body, warn);
      if (headersChanged) {
        const edited = parseHeaders(typed.headers);
        const kept = Object.entries(header_types).filter(([header]) => typeof edited[header] === typeof headers[header]);
        request.header_types = Object.fromEntries(kept);
      }
      const save = (edit) => send("PATCH", path, { name }, headersChanged ? withHeaders(edit, typed.headers) : edit);
      const expected = { ...(bodyChanged && { body_base64: base64(body.data) }), ...(headersChanged && { headers, header_types }) };
      try {
        await save({ ...request, expected });
      } catch (error) {
        if (error.field !== "expected") throw error;
        warn("", "Somebody else has edited the message meanwhile, and saving would overwrite that. Go back to see their version.");
        await save(request);
      }
      return "Saved the message.";
    },
  });
}
