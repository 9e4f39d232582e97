// The entry point. Middleware may add a slash to any URL or remove one, with or without a redirect, so only the browser knows how to reach
// the files below the page. This file is therefore served at the page's own path, and imports nothing by a relative URL.

const root = new URL(location.href);
root.pathname = root.pathname.replace(/\/?$/, "/");
root.username = root.password = ""; // fetch refuses an address with a login
const app = new URL("assets/app.js", root);

try {
  const response = await fetch(app, { method: "GET" });
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
  await response.arrayBuffer();
  // After a redirect to app.js/ its imports would lead astray. With ?slash the server adapts them; see slashed in webui.go.
  await import(response.url.endsWith("/") ? `${app}/?slash` : app);
} catch (error) {
  const banner = document.createElement("p");
  banner.className = "banner error";
  banner.textContent = `The web UI cannot load ${app.pathname} (${error.message}). The application must route all paths below ` +
    `${root.pathname} to admin.Handler, with all methods. If it does, set admin.Options.Prefix.`;
  document.getElementById("connection").append(banner);
}
