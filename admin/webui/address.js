// The address of a view is in the fragment, such as #/queue?name=mail&state=ready. So each view can be bookmarked, and the server has
// one page.

// isGiven says whether a parameter has a value. The empty note is one: it selects the dead letters that have no error text.
export const isGiven = (name, value) => (value ?? null) !== null && (value !== "" || name === "note");

// query leaves out parameters without a value, and repeats one whose value is an array.
export function query(params = {}) {
  const given = Object.entries(params).filter(([name, value]) => isGiven(name, value));
  const string = String(new URLSearchParams(given.flatMap(([name, values]) => [values].flat().map((value) => [name, value]))));
  return string && `?${string}`;
}

export const href = (view, params) => `#/${view}${query(params)}`;

export function current() {
  const [, view, search] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s);
  return { view, params: Object.fromEntries(new URLSearchParams(search)) };
}

// go opens a view. With replace it leaves no step in the history, and forms keep what is typed into them.
export function go(view, params, { replace = false } = {}) {
  if (!replace) {
    location.hash = href(view, params);
    return;
  }
  history.replaceState(null, "", href(view, params)); // not with location.href, which lacks a login that the page's URL has
  dispatchEvent(new Event("addressreplaced"));
}
