//go:build ci || long

package examples_test

// Goal: whoever copies an HTTP server from the examples or the docs gets one that a slow client cannot hold open indefinitely.

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestServersHaveReadTimeouts(t *testing.T) {
	server, found := regexp.MustCompile(`http\.Server\{[^}]*\}|http\.(ListenAndServe|Serve)(TLS)?\(`), 0
	for _, pattern := range []string{"*/*.go", "../*.md", "../docs/*.md", "../docs/*/*.md", "../*/doc.go", "../example*_test.go"} {
		files, _ := filepath.Glob(pattern)
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, literal := range server.FindAllString(string(text), -1) {
				found++
				if !strings.Contains(literal, "ReadTimeout:") {
					t.Errorf("%s: %s has no ReadTimeout", file, literal)
				}
			}
		}
	}
	if found < 3 {
		t.Errorf("found %d servers, want at least those of service, shop and the tutorial", found)
	}
}
