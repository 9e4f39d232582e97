// A flow as a graph. Each step shows its state by a symbol, a word and a colour, and links to its job.

import { activityInAWord } from "./activity.js";
import { h } from "./dom.js";
import { number, visible } from "./format.js";
import { card, cell, groupHead, groupPadding, layOut } from "./layout.js";
import { panel } from "./parts.js";
import { session } from "./session.js";
import { stepAddress, tones } from "./states.js";

// Each symbol fits a square of 12.
const symbols = {
  waiting: "M6 1.5a4.5 4.5 0 0 0 0 9a4.5 4.5 0 0 0 0 -9",
  active: "M3 1.5l7.5 4.5l-7.5 4.5z",
  done: "M1.5 6.5l3 3l6 -7",
  dead: "M2 2l8 8m0 -8l-8 8",
  cancelled: "M6 1.5a4.5 4.5 0 0 0 0 9a4.5 4.5 0 0 0 0 -9M3 9l6 -6",
  skipped: "M2 6h8",
};

const sizes = [["Full size", false], ["Fit", true]];

const symbol = (state, x, y) => h("path.symbol", { d: symbols[state], transform: `translate(${x} ${y})` });

// label is a line of text. Its own svg cuts off wide characters, which the count does not foresee.
function label(selector, words, { x, y, width, most }) {
  const characters = [...visible(words)];
  const shown = characters.length > most ? `${characters.slice(0, most - 1).join("")}…` : characters.join("");
  return h("svg", { x, y, width, height: 18 }, h(selector, { y: 13 }, shown));
}

export class Graph {
  #flow;
  #steps = new Map();
  #layout = null;
  #fit = false;
  #lit = null; // the node under the pointer
  #entry = null; // the name of the step that Tab leads to
  #scrolled = false;

  constructor(flow) {
    this.#flow = flow;
  }

  // update takes all steps of the flow. Steps are only ever added, so the layout holds until their number changes.
  update(steps) {
    if (steps.length !== this.#steps.size || steps.some((step) => !this.#steps.has(step.name))) {
      this.#layout = steps.length > 0 ? layOut(steps) : null;
    }
    this.#steps = new Map(steps.map((step) => [step.name, step]));
  }

  get drawable() {
    return this.#layout !== null;
  }

  // #current is the step that most needs a look.
  get #current() {
    const all = this.#layout.nodes.flatMap((node) => node.names);
    const first = (state) => all.find((name) => this.#steps.get(name).state === state);
    return first("dead") ?? first("active") ?? all[0];
  }

  #light(node) {
    this.#lit = node;
    session.redraw();
  }

  #link(name, entry, style, content) {
    const step = this.#steps.get(name);
    const words = `${visible(name)}: ${step.state}`;
    return h("a.step", {
      key: name, class: `${style} ${step.state} ${tones[step.state] ?? ""}`, href: stepAddress(this.#flow, step), "aria-label": words,
      tabindex: name === entry ? 0 : -1, onfocus: () => (this.#entry = name),
    }, h("title", null, words), content(step));
  }

  #card(node, entry) {
    return this.#link(node.names[0], entry, "card", (step) => [
      h("rect", { ...card, rx: 8 }), symbol(step.state, 10, 16),
      label("text.name", step.name, { x: 30, y: 4, width: card.width - 36, most: 18 }),
      label("text.about", [activityInAWord(step), step.optional ? "optional" : step.kind].filter(Boolean).join(" · "),
        { x: 30, y: 22, width: card.width - 36, most: 22 }),
    ]);
  }

  #group({ names, width, height, columns }, entry) {
    const kinds = new Set(names.map((name) => this.#steps.get(name).kind));
    const title = `${number(names.length)} × ${(kinds.size === 1 && [...kinds][0]) || "step"}`;
    return [
      h("rect.group", { width, height, rx: 8 }),
      label("text.name", title, { x: 9, y: 6, width: width - 18, most: Math.floor(width / 8.5) }),
      names.map((name, i) => this.#link(name, entry, "cell", ({ state }) => {
        const x = groupPadding + (i % columns) * cell, y = groupHead + Math.floor(i / columns) * cell;
        return [h("rect", { x: x + 1.5, y: y + 1.5, width: cell - 3, height: cell - 3, rx: 4 }), symbol(state, x + 6, y + 6)];
      })),
    ];
  }

  draw() {
    const { width, height, nodes, edges } = this.#layout;
    const entry = this.#steps.has(this.#entry) ? this.#entry : this.#current;
    const paths = (chosen) => chosen.map((edge) => edge.path).join("");
    const lit = edges.filter((edge) => edge.from === this.#lit || edge.to === this.#lit);
    if (!this.#scrolled) requestAnimationFrame(() => centre(document.querySelector('.graph [tabindex="0"]')));
    this.#scrolled = true;
    return panel("Graph", [
      h("div.graph", { class: this.#fit && "fit", onkeydown },
        h("svg", { width, height, viewBox: `0 0 ${width} ${height}`, role: "group", "aria-label": "Steps; use the arrow keys" },
          h("path.edges", { d: paths(edges) }), h("path.edges.lit", { d: paths(lit) }),
          nodes.map((node) => {
            const on = () => this.#light(node.index), off = () => this.#light(null);
            return h("g", { key: node.names[0], transform: `translate(${node.x} ${node.y})`, onpointerenter: on, onpointerleave: off },
              node.columns ? this.#group(node, entry) : this.#card(node, entry));
          }))),
      h("footer.legend", null, Object.keys(symbols).map((state) => h("span.step", { class: tones[state] },
        h("svg", { viewBox: "0 0 12 12", "aria-hidden": "true" }, symbol(state, 0, 0)), state))),
    ], {
      actions: h("div.segments", { role: "group", "aria-label": "Size of the graph" }, sizes.map(([words, fit]) =>
        h("button", { "aria-pressed": String(fit === this.#fit), onclick: () => this.#resize(fit) }, words))),
    });
  }

  #resize(fit) {
    this.#fit = fit;
    this.#scrolled = false;
    session.redraw();
  }
}

// centre scrolls the graph, and not the page.
function centre(step) {
  const graph = step?.closest(".graph");
  if (!graph) return;
  const [inner, outer] = [step, graph].map((element) => element.getBoundingClientRect());
  graph.scrollBy(inner.x + inner.width / 2 - outer.x - outer.width / 2, inner.y + inner.height / 2 - outer.y - outer.height / 2);
}

// onkeydown makes the graph one stop for Tab, however many steps it has.
function onkeydown(event) {
  const steps = [...event.currentTarget.querySelectorAll("a")];
  const at = steps.indexOf(event.target);
  const targets = { ArrowRight: at + 1, ArrowDown: at + 1, ArrowLeft: at - 1, ArrowUp: at - 1, Home: 0, End: steps.length - 1 };
  const next = steps[targets[event.key]];
  if (!next || event.altKey || event.metaKey) return;
  event.preventDefault();
  next.focus();
  session.redraw();
}
