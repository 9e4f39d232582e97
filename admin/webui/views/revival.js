// The dialog that revives a stopped queue. It shows the plan, and carries out only that plan.

import { get, send } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { text } from "../format.js";

const path = "queues/-/revival";

export async function askToRevive(name) {
  const { signal, update } = ask({
    title: ["Revive ", text(name)],
    content: h("p", null, "Asking the nodes for their replicas…"),
    danger: true,
  });
  try {
    const { plan, report } = await get(path, { name }, signal);
    update({
      content: [report.map((paragraph) => h("p", null, text(paragraph))), h("p", null, "The revival takes about 15 seconds.")],
      confirm: "Revive",
      async run() {
        await send("POST", path, { name }, { plan });
        return ["Revived ", text(name), "."];
      },
    });
  } catch (failure) {
    update({ content: null, failure });
  }
}
