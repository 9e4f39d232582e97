// Runs in each tab before the page does: what the tests use to find things as a user finds them.
window.test = {
  requests: 0, // that are under way
  changes: 0, // requests other than GET, so far
  hash: location.hash, // the latest of which the web UI was told
  $: (selector) => document.querySelector(selector),
  all: (selector) => [...document.querySelectorAll(selector)],
  words: (element) => (element?.innerText ?? element?.textContent)?.replace(/\s+/g, " ").trim() ?? "",
  settled: () => test.requests === 0 && test.hash === location.hash && test.$("main")?.ariaBusy === "false",

  // find returns the first visible control whose label is label, or begins with it and a space. An open dialog hides the rest.
  // The ID of a job in a list stands for the link above it.
  find(label, within) {
    const root = within ? test.$(within) : test.$("dialog[open]") ?? document;
    const controls = [...root?.querySelectorAll("a, button") ?? []].filter((e) => e.checkVisibility() && !e.ariaDisabled);
    const labels = (e) => [e.ariaLabel ?? test.words(e), e.nextElementSibling?.matches(".id") && test.words(e.nextElementSibling)];
    return controls.find((e) => labels(e).includes(label)) ?? controls.find((e) => test.words(e).startsWith(`${label} `));
  },

  // aim returns where to click for element, if nothing covers it.
  aim(element) {
    if (!element || !test.settled()) return null;
    element.scrollIntoView({ block: "center" });
    const box = element.getClientRects()[0];
    const point = [box.x + box.width / 2, box.y + box.height / 2];
    if (!element.contains(document.elementFromPoint(...point))) return null;
    test.target = element;
    test.hit = false;
    test.point = point;
    return point;
  },

  // contrast returns the lowest contrast of any text to its background, as WCAG computes it, and that text.
  contrast() {
    const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
    const luminance = (...colours) => {
      for (const colour of colours) {
        canvas.fillStyle = colour;
        canvas.fillRect(0, 0, 1, 1);
      }
      const linear = (c) => (c <= 10 ? c / 255 / 12.92 : ((c / 255 + 0.055) / 1.055) ** 2.4);
      const [r, g, b] = Array.from(canvas.getImageData(0, 0, 1, 1).data, linear);
      return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
    };
    const hasText = (e) => [...e.childNodes].some((node) => node.nodeType === Node.TEXT_NODE && node.data.trim());
    return test.all("body *").filter((e) => e.checkVisibility() && hasText(e)).map((e) => {
      const behind = [];
      for (let at = e; at; at = at.parentElement) behind.unshift(getComputedStyle(at).backgroundColor);
      const ratio = luminance(...behind) / luminance(getComputedStyle(e).color);
      return { ratio: Math.max(ratio, 1 / ratio), text: e.textContent };
    }).sort((a, b) => a.ratio - b.ratio)[0];
  },
};

// A click changes the address at once, but its event comes later. Until then the buttons are those of the view that was left.
for (const name of ["hashchange", "addressreplaced"]) addEventListener(name, () => (test.hash = location.hash));

// The page of a job shortens its address without an event.
history.replaceState = (state, title, url) => {
  History.prototype.replaceState.call(history, state, title, url);
  if (url) test.hash = location.hash;
};

// A refresh may move the target between aim and click. Such a click does nothing, and the test aims again. So it does if the web UI
// takes it for the second half of a double click, which then never reaches the document.
document.addEventListener("click", (event) => {
  if (!test.target) return;
  test.hit = test.target.contains(event.target);
  test.target = null;
  if (test.hit) return;
  event.preventDefault();
  event.stopPropagation();
}, true);

{
  const fetch = window.fetch;
  window.fetch = async (url, options) => {
    const reads = options.method === "GET" ? 1 : 0;
    test.requests += reads;
    test.changes += 1 - reads;
    try {
      const response = await fetch(url, options);
      await response.clone().arrayBuffer();
      return response;
    } finally {
      test.requests -= reads;
    }
  };
}
