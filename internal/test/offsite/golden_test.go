package offsite_test

// Goal: a chain that a release has written is restored and continued by every later one. Method: testdata/goldenchain has the objects of a
// bucket, the directory that wrote them, and the jobs at several times. If it is missing, the flag -rewrite makes it. A new format gets a
// chain of its own beside it.

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
)

var rewrite = flag.Bool("rewrite", false, "write testdata/goldenchain, if it does not exist")

const goldenDir = "../../../testdata/goldenchain"

// writeGolden writes a chain that begins without a base, jumps to one after an outage, survives a lossy restore, and ends with Wait.
func writeGolden(t *testing.T, h *host) {
	h.tuning.HeldBytes = segmentBytes
	h.tuning.PartBytes = 1 << 10
	var times strings.Builder
	step := func(id string) {
		h.send(id)
		h.catchUp()
		fmt.Fprintln(&times, time.Now().UTC().Format(time.RFC3339Nano), strings.Join(h.jobs(), " "))
		elapse(time.Minute)
	}
	h.start()
	step("first")
	h.bucket.SetRule(down)
	h.churn(5 * segmentBytes)
	h.bucket.SetRule(only(buckettest.Create, bases, buckettest.Fate{Takes: time.Second}))
	step("outage")
	h.loseDisk()
	step("restored")
	h.stop()
	h.opts.Offsite.Wait = true
	h.start().churn(segmentBytes)
	step("waited")
	h.stop()

	saveGolden(t, goldenDir+"/times.txt", []byte(times.String()))
	h.saveBucket(goldenDir + "/bucket")
	h.saveDirectory(goldenDir + "/closed")
}

func goldenBucket(t *testing.T) *buckettest.Bucket { return bucketFrom(t, goldenDir+"/bucket") }

func bucketFrom(t *testing.T, dir string) *buckettest.Bucket {
	bucket, objects := buckettest.New(), os.DirFS(dir)
	require.NoError(t, fs.WalkDir(objects, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := fs.ReadFile(objects, name)
		bucket.Put(name, data)
		return err
	}))
	return bucket
}

func TestGoldenChain(t *testing.T) {
	if _, err := os.Stat(goldenDir); *rewrite && err != nil {
		inBubble(t, false, writeGolden)
	}
	inBubble(t, true, func(t *testing.T, h *host) {
		elapse(time.Hour) // The chain was written in the first minutes of a bubble.
		times, err := os.ReadFile(goldenDir + "/times.txt")
		require.NoError(t, err)
		var want []string
		for line := range strings.Lines(string(times)) {
			fields := strings.Fields(line)
			want = fields[1:]
			at, err := time.Parse(time.RFC3339Nano, fields[0])
			require.NoError(t, err)
			got, err := restoredJobs(goldenBucket(t), at)
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
		require.Len(t, want, 4)

		h.bucket = goldenBucket(t)
		h.checkStart(outcome{jobs: strings.Join(want, " "), text: restored})

		h = h.another()
		h.bucket = goldenBucket(t)
		h.disk = brokertest.ReadFiles(t, goldenDir+"/closed").Disk(t)
		h.checkStart(outcome{jobs: strings.Join(want, " ")})
		require.NotContains(t, h.log.String(), restored)

		interrupted := brokertest.ReadFiles(t, goldenDir+"/closed")
		delete(interrupted, "FORMAT")
		interrupted["RESTORING"] = []byte("from a bucket\n") // This is what 14579dbb leaves if it crashes during a restore.
		h = h.another()
		h.bucket = goldenBucket(t)
		h.disk = interrupted.Disk(t)
		h.checkStart(outcome{jobs: strings.Join(want, " "), text: restored})
	})
}
