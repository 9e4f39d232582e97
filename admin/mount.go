package admin

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// belowMount returns the segments of the path of r that follow the prefix of the handler, decoded.
//
// A handler is not told where it is mounted. Options.Prefix, Request.Pattern and StripPrefix give a minimum length of the prefix.
// Beyond that, the prefix ends before the first segment that begins a route. No later segment is tried, so a name with an unescaped slash
// never selects another queue.
//
// If no segment begins a route, the result is empty. exact is then false if the path is longer than a known prefix. Such a path is either
// mistyped, or that of the web UI behind another router.
func (s *server) belowMount(r *http.Request) (path []string, exact bool) {
	path = mountSegments(r.URL.EscapedPath())
	skip, known := s.mountLength(r, path)
	path = path[min(skip, len(path)):]
	for i := range path {
		if beginsRoute(path[i:]) {
			return path[i:], true
		}
	}
	return nil, len(path) == 0 || !known
}

// mountLength returns how many segments of path certainly belong to the prefix, and whether anything is known about the prefix.
func (s *server) mountLength(r *http.Request, path []string) (n int, known bool) {
	if prefix := strings.Trim(s.opts.Prefix, "/"); prefix != "" {
		if own := strings.Split(prefix, "/"); len(own) <= len(path) && slices.Equal(own, path[:len(own)]) {
			return len(own), true
		}
	}
	original := mountSegments(originalPath(r))
	stripped := max(0, len(original)-len(path))
	pattern := mountPattern(r.Pattern)
	switch {
	case mountMatches(pattern, original): // The mux saw the path before StripPrefix did.
		return max(0, len(pattern)-stripped), len(pattern)+stripped > 0
	case mountMatches(pattern, path):
		return len(pattern), true
	}
	return 0, stripped > 0
}

// mountPattern returns the path segments of a Request.Pattern, without a trailing wildcard. Other routers than ServeMux end it in *.
func mountPattern(pattern string) []string {
	_, path, _ := strings.Cut(pattern, "/") // The path follows the method and the host.
	path = strings.TrimSuffix(path, "*")
	return slices.DeleteFunc(mountSegments(path), func(s string) bool { return s == "{$}" || strings.HasSuffix(s, "...}") })
}

func mountMatches(pattern, path []string) bool {
	return len(pattern) <= len(path) &&
		slices.EqualFunc(pattern, path[:len(pattern)], func(p, s string) bool { return p == s || strings.HasPrefix(p, "{") })
}

// mountSegments splits and decodes an escaped path. It keeps empty inner segments, so that DELETE /queues/q/messages//… matches no route.
func mountSegments(escaped string) []string {
	escaped = strings.Trim(escaped, "/")
	if escaped == "" {
		return nil
	}
	segments := strings.Split(escaped, "/")
	for i, s := range segments {
		if plain, err := url.PathUnescape(s); err == nil {
			segments[i] = plain
		}
	}
	return segments
}

// originalPath returns the escaped path as the client sent it, before any StripPrefix.
func originalPath(r *http.Request) string {
	if u, err := url.ParseRequestURI(r.RequestURI); err == nil {
		return u.EscapedPath()
	}
	return r.URL.EscapedPath()
}
