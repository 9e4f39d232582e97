// Notifications show the progress and the result of an action. A success disappears after a while or with the next one, and a failure
// stays.

import { h, render } from "./dom.js";
import { text } from "./format.js";
import { session } from "./session.js";

const shownFor = 8000;
const notifications = new Set();
let serial = 0;

function draw() {
  render(document.getElementById("notifications"), [...notifications].map(({ key, content, tone, label, onclick }) =>
    h("div.notification", { key, class: tone }, h("span", null, content), h("button.plain", { onclick }, label))));
}

// notify shows content, and returns a function that takes it away. With stop it is of something under way, and has a button for that.
export function notify(content, { tone = "good", stop } = {}) {
  const dismiss = () => notifications.delete(notification) && draw();
  const notification = { key: ++serial, content, tone: stop ? "" : tone, label: stop ? "Stop" : "Dismiss", onclick: stop ?? dismiss };
  for (const older of notifications) if (older.tone === "good") notifications.delete(older);
  notifications.add(notification);
  draw();
  if (notification.tone === "good") setTimeout(dismiss, shownFor);
  return dismiss;
}

export const notifyFailure = (error) => notify(text(error.message), { tone: "error" });

// attempt runs an action that needs no question, and shows what it returns or throws.
export async function attempt(action) {
  try {
    notify(await action());
  } catch (error) {
    notifyFailure(error);
  }
}

// perform is attempt for an action that changes the broker.
export async function perform(action) {
  await attempt(action);
  session.changed();
}
