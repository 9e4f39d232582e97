package admin

// Goal: the files of the web UI are served so that a browser runs them, and nothing else is served. Method: requests without a browser.
// Package browsertest tests what the web UI does.

import (
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

func pageGet(name, etag string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
	r.Header.Set("If-None-Match", etag)
	serveWebUIFile(w, r, name)
	return w
}

func TestWebUIIsServed(t *testing.T) {
	for name, want := range map[string]string{
		"": "text/html", "app.js": "text/javascript", "views/queue.js": "text/javascript",
		"style.css": "text/css", "icon.svg": "image/svg+xml",
	} {
		w := pageGet(name, "")
		header := w.Header()
		if w.Code != 200 || !strings.HasPrefix(header.Get("Content-Type"), want) ||
			!strings.Contains(header.Get("Cache-Control"), "no-cache") {
			t.Errorf("%q: %d %v", name, w.Code, header)
		}
		policy := header.Get("Content-Security-Policy")
		if !strings.Contains(policy, "default-src 'none'") || !strings.Contains(policy, "frame-ancestors 'none'") ||
			strings.Contains(policy, "unsafe") {
			t.Errorf("%q has the policy %q", name, policy)
		}
		if code := pageGet(name, header.Get("ETag")).Code; code != 304 {
			t.Errorf("%q with its own ETag: %d", name, code)
		}
		if code := pageGet(name, pageGet("dom.js", "").Header().Get("ETag")).Code; code != 200 {
			t.Errorf("%q with another ETag: %d", name, code)
		}
	}
	for _, name := range []string{"index.html", "views", "views/", "../webui.go", "views/../app.js", "/app.js", `views\queue.js`, "no.js"} {
		if code := pageGet(name, "").Code; code != 404 {
			t.Errorf("%q: %d", name, code)
		}
	}
}

// The sources need no build step and nothing from elsewhere, and parse no string as HTML.
func TestWebUISources(t *testing.T) {
	references := regexp.MustCompile(`(?:from |src=|href=)"([^"#]+\.\w+)"`)
	banned := regexp.MustCompile(`innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\(|@import|url\(|https?://|(src|href)="/`)
	for name, file := range webUIFiles() {
		source := strings.ReplaceAll(string(file.content), `"http://www.w3.org/2000/svg"`, "")
		if webUITypes[path.Ext(name)] == "" {
			t.Errorf("%s has no type", name)
		}
		if found := banned.FindString(source); found != "" {
			t.Errorf("%s has %s", name, found)
		}
		for _, m := range references.FindAllStringSubmatch(source, -1) {
			if _, ok := webUIFiles()[path.Join(path.Dir(name), strings.TrimPrefix(m[1], "?asset="))]; !ok {
				t.Errorf("%s needs %s, which is not embedded", name, m[1])
			}
		}
		if slashed := string(file.slashed().content); strings.Count(slashed, `/?slash"`) < strings.Count(source, ` from ".`) {
			t.Errorf("%s has an import that slashed does not adapt", name)
		}
		for i, line := range strings.Split(source, "\n") {
			if utf8.RuneCountInString(line) > 140 || i > 800 {
				t.Errorf("%s:%d: at most 140 columns and 800 lines", name, i+1)
			}
		}
	}
}
