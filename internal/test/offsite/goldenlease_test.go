package offsite_test

// Goal: the lease that a release has left in a bucket is honoured by every later one. Method: testdata/goldenlease has two buckets of
// a4fbc666. In one the lease was handed over on request, and then released. In the other its owner has died. If the directory is missing,
// the flag -rewrite makes it. Package offsite decodes each entry. testdata/goldenheartbeat has the same of a broker without Wait, and its
// directory.

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/brokertest"
)

const (
	goldenLeaseDir     = "../../../testdata/goldenlease"
	goldenHeartbeatDir = "../../../testdata/goldenheartbeat"
)

func saveGolden(t *testing.T, path string, content []byte) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, content, 0o644))
}

func (h *host) saveBucket(dir string) {
	for _, name := range h.bucket.Names("") {
		saveGolden(h.t, filepath.Join(dir, name), h.bucket.Object(name))
	}
}

func (h *host) saveDirectory(dir string) {
	for name, content := range filesIn(h.t, h.disk, dataDir) {
		if name != "reserve" { // It holds nothing.
			saveGolden(h.t, filepath.Join(dir, name), content)
		}
	}
}

func writeGoldenLease(_ *testing.T, h *host) {
	h.start("first")
	elapse(15 * time.Second)
	successor := h.another().start("second")
	elapse(time.Second)
	h.saveBucket(goldenLeaseDir + "/held")
	successor.stop()
	h.saveBucket(goldenLeaseDir + "/released")
}

func TestGoldenLease(t *testing.T) {
	if _, err := os.Stat(goldenLeaseDir); *rewrite && err != nil {
		inBubble(t, true, writeGoldenLease)
	}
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

func writeGoldenHeartbeat(_ *testing.T, h *host) {
	h.start("first")
	elapse(25 * time.Second)
	h.saveBucket(goldenHeartbeatDir + "/held")
	h.saveDirectory(goldenHeartbeatDir + "/killed")
	h.stop()
	h.saveBucket(goldenHeartbeatDir + "/released")
}

func TestGoldenHeartbeat(t *testing.T) {
	if _, err := os.Stat(goldenHeartbeatDir); *rewrite && err != nil {
		inBubble(t, false, writeGoldenHeartbeat)
	}
	for _, state := range []string{"held", "released"} {
		inBothModes(t, func(t *testing.T, h *host) {
			elapse(time.Hour)
			h.bucket = bucketFrom(t, filepath.Join(goldenHeartbeatDir, state))
			if state == "held" {
				h.disk = brokertest.ReadFiles(t, goldenHeartbeatDir+"/killed").Disk(t)
			}
			began := time.Now()
			h.start("second").catchUp()
			require.Equal(t, state == "held" && !h.waits(), time.Since(began) >= silence, state)
			require.Equal(t, []string{"first", "second"}, h.backedUp(), state)
		})
	}
}
