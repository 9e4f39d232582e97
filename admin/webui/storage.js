// What the browser remembers between visits. It may refuse to keep anything, and then the defaults apply.

export function remembered(key) {
  try {
    return localStorage.getItem(`bourse.${key}`);
  } catch {
    return null;
  }
}

export function remember(key, value) {
  try {
    localStorage.setItem(`bourse.${key}`, value);
  } catch {
    // the choice lasts until the page is reloaded
  }
}
