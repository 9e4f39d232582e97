// Places the steps of a flow in layers from left to right, so that each stands behind those that it waits for. It draws nothing.

export const card = { width: 172, height: 44 }; // one step
export const cell = 24; // one step of a group
export const groupHead = 28, groupPadding = 6;

const leastInGroup = 6;
const layerGap = 56, rowGap = 12, laneGap = 8, margin = 16;
const mostSegments = 4000; // of edges; more are neither readable nor quick

const mean = (numbers) => numbers.reduce((sum, n) => sum + n, 0) / numbers.length;

// layOut returns {width, height, nodes, edges}, or null if there are too many edges. A node is {x, y, width, height, names}, with
// "columns" if it is a group of steps. An edge is {from, to, path}, with the indexes of two nodes.
export function layOut(steps) {
  const nodes = grouped(withoutImplied(dependencies(steps)));
  const layers = layered(nodes);
  if (!layers) return null;
  order(layers);
  const size = place(layers);
  const edges = nodes.flatMap((node) => node.before.map((from) => ({ from: from.index, to: node.index, path: route(from, node) })));
  return { ...size, nodes: layers.flat().filter((node) => node.names), edges };
}

// dependencies maps each name to the names that must end first, in an order in which those come first. Waiting for a step means waiting
// for the steps that it has added too, and a callback waits for all.
function dependencies(steps) {
  const byName = new Map(steps.map((step) => [step.name, step]));
  const added = Map.groupBy(steps, (step) => step.added_by);
  const withAdded = (name) => [name, ...(added.get(name) ?? []).flatMap((step) => withAdded(step.name))];
  const before = new Map();
  function visit(name) {
    if (before.has(name)) return;
    const { callback, after = [], added_by } = byName.get(name);
    const all = callback ? steps.filter((step) => !step.callback).map((step) => step.name) : [...after.flatMap(withAdded), added_by];
    const known = [...new Set(all)].filter((other) => byName.has(other)); // pages that were read at different times may not agree
    known.forEach(visit);
    before.set(name, known);
  }
  steps.forEach((step) => visit(step.name));
  return before;
}

// withoutImplied drops the edge from a to c if there is a way from a through b to c.
function withoutImplied(before) {
  const bit = new Map([...before.keys()].map((name, i) => [name, 1n << BigInt(i)]));
  const ancestors = new Map();
  return new Map([...before].map(([name, direct]) => {
    const implied = direct.reduce((set, other) => set | ancestors.get(other), 0n);
    ancestors.set(name, direct.reduce((set, other) => set | bit.get(other), implied));
    return [name, direct.filter((other) => !(implied & bit.get(other)))];
  }));
}

// grouped returns the nodes. Many steps with the same neighbours, as in a fan-out, become one.
function grouped(before) {
  const behind = new Map([...before.keys()].map((name) => [name, []]));
  for (const [name, direct] of before) for (const other of direct) behind.get(other).push(name);
  const alike = Map.groupBy(before.keys(), (name) => JSON.stringify([before.get(name).toSorted(), behind.get(name)]));
  const sets = [...alike.values()].flatMap((names) => (names.length < leastInGroup ? names.map((name) => [name]) : [names]));
  const nodes = sets.map((names, index) => ({ index, names, ...(names.length > 1 ? groupSize(names.length) : card) }));
  const nodeOf = new Map(nodes.flatMap((node) => node.names.map((name) => [name, node])));
  for (const node of nodes) node.before = [...new Set(before.get(node.names[0]).map((name) => nodeOf.get(name)))];
  return nodes;
}

function groupSize(n) {
  const columns = Math.max(7, Math.ceil(Math.sqrt(n * 1.5)));
  return { columns, width: columns * cell + 2 * groupPadding, height: groupHead + Math.ceil(n / columns) * cell + groupPadding };
}

// layered puts each node one layer behind the last that it waits for. In the layers between two nodes, the edges from one node share a
// lane: a node without height, which keeps them clear of the steps.
function layered(nodes) {
  const layers = [];
  let segments = 0;
  const add = (node, left) => {
    Object.assign(node, { left, right: [] });
    for (const other of left) other.right.push(node);
    segments += left.length;
    (layers[node.layer] ??= []).push(node);
    return node;
  };
  const reach = (from, layer) => {
    while (from.layer + from.way.length <= layer) {
      from.way.push(add({ layer: from.layer + from.way.length, width: 0, height: 0 }, [from.way.at(-1)]));
    }
    return from.way[layer - from.layer];
  };
  for (const node of nodes) {
    Object.assign(node, { layer: Math.max(0, ...node.before.map((other) => other.layer + 1)), way: [node] });
    add(node, node.before.map((from) => reach(from, node.layer - 1)));
    if (segments > mostSegments) return null;
  }
  return layers;
}

// order sorts each layer by where the neighbours of its nodes are, which avoids most crossings.
function order(layers) {
  const rank = (layer) => layer.forEach((node, i) => (node.rank = (i + 0.5) / layer.length));
  layers.forEach(rank);
  for (const side of ["left", "right", "left", "right", "left"]) {
    for (const layer of side === "left" ? layers : layers.toReversed()) {
      for (const node of layer) node.wish = node[side].length > 0 ? mean(node[side].map((other) => other.rank)) : node.rank;
      rank(layer.sort((a, b) => a.wish - b.wish));
    }
  }
}

const middle = (node) => node.y + node.height / 2;

// place puts each node level with those on its left, as far as there is room.
function place(layers) {
  let x = margin;
  for (const layer of layers) {
    const width = Math.max(...layer.map((node) => node.width));
    const pushed = layer.map((node, i) => {
      const wish = node.left.length > 0 ? mean(node.left.map(middle)) - node.height / 2 : 0;
      const above = layer[i - 1];
      const free = above ? above.y + above.height + (above.names || node.names ? rowGap : laneGap) : wish;
      Object.assign(node, { x, end: x + width, y: Math.max(wish, free) });
      return node.y - wish;
    });
    for (const node of layer) node.y -= Math.round(mean(pushed));
    x += width + layerGap;
  }
  const all = layers.flat();
  const top = Math.min(...all.map((node) => node.y));
  for (const node of all) node.y = Math.round(node.y - top + margin);
  return { width: x - layerGap + margin, height: Math.max(...all.map((node) => node.y + node.height)) + margin };
}

// route returns the SVG path of an edge, with its arrowhead.
function route(from, to) {
  const way = [...from.way.slice(0, to.layer - from.layer), to];
  const curves = way.slice(1).map((next, i) => {
    const half = (way[i].end + next.x) / 2;
    return `H${way[i].end}C${half} ${middle(way[i])} ${half} ${middle(next)} ${next.x - 6} ${middle(next)}`;
  });
  return `M${from.x + from.width} ${middle(from)}${curves.join("")}h5m-5 -4l5 4l-5 4`;
}
