package api_test

// Goal: a segment that cannot be opened for lack of file descriptors costs no message. Method: more segments than the log keeps open, on a
// file system that refuses to open them for a while.

import (
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/storage"
)

// manySegments is more than a log keeps open.
const manySegments = 140

// refusingOpens fails to open a segment whenever refuse says so.
func refusingOpens(fs storage.FS, refuse func() bool) storage.FS {
	return &storage.FaultFS{FS: fs, Rule: func(op, name string, _ int) error {
		if op == "open" && strings.HasSuffix(name, ".log") && refuse() {
			return &os.PathError{Op: op, Path: name, Err: syscall.EMFILE}
		}
		return nil
	}}
}

// segmentEach opens a broker whose queue "jobs" has manySegments messages, each in a segment of its own.
func segmentEach(t *testing.T, fs storage.FS) *bourse.Broker {
	t.Helper()
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 4 << 10, CacheBytes: -1})
	require.NoError(t, err)
	b := open(t, bourse.Options{Engine: e}, bourse.Queue{Name: "jobs"})
	sendSegments(t, b)
	return b
}

func sendSegments(t *testing.T, b *bourse.Broker) {
	t.Helper()
	noise, body := rand.NewChaCha8([32]byte{}), make([]byte, 3500)
	for range manySegments {
		_, _ = noise.Read(body)
		send(t, b, "jobs", string(body))
	}
}

func TestRepairKeepsMessagesItCannotOpen(t *testing.T) {
	disk := new(storage.MemFS)
	b := segmentEach(t, disk)
	send(t, b, "jobs", "spoilt", "last")
	require.NoError(t, b.Close())
	f := offDisk(t, disk)
	run := func(refused int64) (disk *storage.MemFS, opens int64, r bourse.RepairReport, err error) {
		var count atomic.Int64
		disk = spoilt(t, f, "spoilt")
		r, err = repairOn(ctx, refusingOpens(disk, func() bool {
			n := count.Add(1)
			return refused > 0 && n >= refused && n < refused+3 // the log tries three times
		}), func() storage.FS { return crashed(disk) }, "data")
		return disk, count.Load(), r, err
	}
	_, opens, r, err := run(0)
	require.NoError(t, err)
	require.Equal(t, manySegments+1, r.Messages)

	disk, _, _, err = run(opens - 5) // at the end a repair reads all messages, and removes those that are corrupt
	require.ErrorIs(t, err, storage.ErrNoDescriptor)
	r, err = repaired(disk)
	require.NoError(t, err)
	require.Equal(t, manySegments+1, r.Messages)
}
