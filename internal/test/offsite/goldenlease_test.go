package offsite_test

// Goal: the lease that a release has left in a bucket is honoured by every later one. Method: testdata/goldenlease has two buckets of
// a4fbc666. In one the lease was handed over on request, and then released. In the other its owner has died. If the directory is missing,
// the flag -rewrite makes it. Package offsite decodes each entry.

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const goldenLeaseDir = "../../../testdata/goldenlease"

func writeGoldenLease(t *testing.T, h *host) {
	save := func(state string) {
		for _, name := range h.bucket.Names("") {
			path := filepath.Join(goldenLeaseDir, state, name)
			require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
			require.NoError(t, os.WriteFile(path, h.bucket.Object(name), 0o644))
		}
	}
	h.start("first")
	elapse(15 * time.Second)
	successor := h.another().start("second")
	elapse(time.Second)
	save("held")
	successor.stop()
	save("released")
}

func TestGoldenLease(t *testing.T) {
	if _, err := os.Stat(goldenLeaseDir); *rewrite && err != nil {
		inBubble(t, true, writeGoldenLease)
	}
	const silence = 24 * time.Second
	for state, waits := range map[string]bool{"held": true, "released": false} {
		inBubble(t, true, func(t *testing.T, h *host) {
			elapse(time.Hour) // The buckets were written in the first minute of a bubble.
			h.bucket = bucketFrom(t, filepath.Join(goldenLeaseDir, state))
			began := time.Now()
			h.start("third")
			require.Equal(t, waits, time.Since(began) >= silence, state)
			require.Equal(t, []string{"first", "second", "third"}, h.jobs(), state)
		})
	}
}
