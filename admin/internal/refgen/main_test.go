//go:build ci || long

package main

// Goal: the generated pages say what the code says. Method: they are generated again, and compared with the files.

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const root = "../../.."

func TestPagesAreCurrent(t *testing.T) {
	pages, err := generate(root)
	require.NoError(t, err)
	require.NotEmpty(t, pages)
	for name, want := range pages {
		have, err := os.ReadFile(filepath.Join(root, name))
		require.NoError(t, err)
		if strings.ReplaceAll(string(have), "\r\n", "\n") != want {
			t.Errorf("%s is stale or was edited; its prose is in %s/pages. Run: go run ./%[2]s", name, ownDir)
		}
	}
}

func TestWhatTheCodeLacksIsAnError(t *testing.T) {
	src, err := newSource(root)
	require.NoError(t, err)
	_, err = src.value("engine", "MaxNothing")
	require.ErrorContains(t, err, "undefined")
	_, err = src.value("engine", "ProblemKinds")
	require.ErrorContains(t, err, "not constant")
	_, err = src.value("admin/webui/export.js", "mostNothing")
	require.ErrorContains(t, err, "has no constant")
	_, err = src.constants("engine", "Nothing")
	require.ErrorContains(t, err, "has no constant")
}

func TestFormatsAreExact(t *testing.T) {
	require.Equal(t, "-100,000", formatNumber(-100_000))
	require.Equal(t, "1,025 bytes", formatSize(1025))
	require.Equal(t, "1,536 KiB", formatSize(3<<19))
	require.Equal(t, "90 seconds", formatTime(int64(90*time.Second)))
	require.Equal(t, "1.5s", formatTime(int64(1500*time.Millisecond)))
}
