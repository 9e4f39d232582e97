// Views describe elements with h, and render changes the document to match. Elements that stay keep their focus, scroll position
// and what was typed into them. Strings only ever become text nodes and attribute values.

const svg = "http://www.w3.org/2000/svg";
const properties = new Set(["checked", "indeterminate"]); // the user changes these, and no attribute would set them back
const drawn = new WeakMap(); // element -> the description that it has now

// h describes an element. "td.number.quiet" is a td with two classes. An attribute named onclick or the like is a listener, and key
// identifies the element among its siblings. Children may be nested arrays; null, undefined, false and "" are left out.
export function h(selector, attributes, ...children) {
  const [tag, ...classes] = selector.split(".");
  const { key, ...rest } = attributes ?? {};
  rest.class = [...classes, rest.class].filter(Boolean).join(" ") || null;
  return { tag, key, attributes: rest, children: flatten(children) };
}

function flatten(children) {
  return children.flat(Infinity).filter((child) => child || child === 0).map((child) => (child.tag ? child : String(child)));
}

// render makes children the content of parent. With keepSelection, selected text stays as it is, even if it is out of date.
export function render(parent, children, { keepSelection = false } = {}) {
  const selection = getSelection();
  const range = keepSelection && !selection.isCollapsed ? selection.getRangeAt(0) : null;
  const aroundFocus = [];
  for (let element = document.activeElement; parent.contains(element); element = element.parentElement) aroundFocus.push(element);

  patchChildren(parent, flatten([children]), (node) => range?.intersectsNode(node));

  // The keyboard goes on from where a removed element was, not from the top of the page.
  if (aroundFocus.length > 0 && !aroundFocus[0].isConnected) {
    aroundFocus.find((element) => element.isConnected && element.hasAttribute("tabindex"))?.focus({ preventScroll: true });
  }
}

// identities names siblings: by key, or else by their kind and how many of that kind come before.
function identities(descriptions) {
  const seen = new Map();
  return descriptions.map((d) => {
    const kind = d?.tag ? `${d.tag} ${d.key ?? d.attributes.class}` : "text";
    seen.set(kind, (seen.get(kind) ?? 0) + 1);
    return `${seen.get(kind)} ${kind}`;
  });
}

function patchChildren(parent, children, selected) {
  const nodes = [...parent.childNodes];
  const before = identities(nodes.map((node) => drawn.get(node) ?? (node.tagName && h("static"))));
  const existing = new Map(before.map((identity, i) => [identity, nodes[i]]));
  const wanted = identities(children).map((identity, i) => patch(parent, existing.get(identity), children[i], selected));

  const staying = new Set(wanted);
  for (const node of nodes) if (!staying.has(node) && !selected(node)) node.remove();

  // Moving a node costs it focus and selection, so its siblings move around it instead.
  let next = parent.firstChild;
  for (const node of wanted) {
    while (next && !staying.has(next)) next = next.nextSibling;
    const fixed = node.parentNode === parent && (node === next || node.contains(document.activeElement) || selected(node));
    if (fixed) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

function patch(parent, node, description, selected) {
  if (!description.tag) {
    if (node && node.data !== description && !selected(node)) node.data = description;
    return node ?? document.createTextNode(description);
  }
  const { tag, attributes, children } = description;
  node ??= tag === "svg" || parent.namespaceURI === svg ? document.createElementNS(svg, tag) : document.createElement(tag);
  const before = drawn.get(node)?.attributes ?? {};
  for (const name of Object.keys({ ...before, ...attributes })) {
    const value = attributes[name];
    if (properties.has(name)) node[name] = Boolean(value);
    if (value === before[name] || properties.has(name)) continue;
    if (name.startsWith("on")) node[name] = value ?? null;
    else if ((value ?? false) === false) node.removeAttribute(name);
    else node.setAttribute(name, value === true ? "" : value);
  }
  drawn.set(node, description);
  patchChildren(node, children, selected);
  return node;
}
