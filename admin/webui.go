package admin

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"regexp"
	"sync"
	"time"
)

//go:embed webui
var webUIFolder embed.FS

// webUIPolicy is the Content-Security-Policy. It lets the web UI load its own files and call its own origin, and nothing else, and forbids
// framing it. Because it requires Trusted Types and allows no policy for them, the browser refuses to parse any string as HTML.
const webUIPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// webUITypes replaces package mime, which asks the operating system. Some Windows registries map .js to text/plain, and a browser does not
// run a module of that type.
var webUITypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".svg":  "image/svg+xml",
}

type webUIFile struct {
	content []byte
	etag    string
}

// webUIFiles returns the files of the web UI by their paths within the folder.
var webUIFiles = sync.OnceValue(func() map[string]webUIFile {
	files := map[string]webUIFile{}
	err := fs.WalkDir(webUIFolder, "webui", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := webUIFolder.ReadFile(name)
		sum := sha256.Sum256(content)
		files[name[len("webui/"):]] = webUIFile{content, fmt.Sprintf(`"%x"`, sum[:12])}
		return err
	})
	if err != nil {
		panic(err) // The folder is embedded, so reading it cannot fail.
	}
	return files
})

var relativeImport = regexp.MustCompile(`from "(\.[^"]+\.js)"`)

// slashed returns a module for the URL NAME/?slash, whose imports have that form too. start.js asks for it behind middleware that redirects
// to a trailing slash, since a browser resolves imports against the URL after the redirect.
func (f webUIFile) slashed() webUIFile {
	return webUIFile{content: relativeImport.ReplaceAll(f.content, []byte(`from "../$1/?slash"`)), etag: f.etag}
}

// serveWebUIFile serves a file of the web UI. The empty name stands for index.html.
func serveWebUIFile(w http.ResponseWriter, r *http.Request, name string) {
	switch name {
	case "":
		name = "index.html"
	case "index.html": // Under assets/ the page would not find its files.
		name = ""
	}
	file, ok := webUIFiles()[name]
	if !ok {
		http.NotFound(w, r)
		return
	}
	if r.URL.RawQuery == "slash" {
		file = file.slashed()
	}
	header := w.Header()
	header.Set("Content-Type", webUITypes[path.Ext(name)])
	header.Set("Content-Security-Policy", webUIPolicy)
	header.Set("Referrer-Policy", "same-origin")
	// The browser asks each time whether its copy is current, so an upgrade never mixes old and new modules.
	header.Set("Cache-Control", "private, no-cache")
	header.Set("ETag", file.etag)
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(file.content))
}
