package suites_test

// Goal: on a copy-on-write file system, other programs can fill the disk without the loss of a message or a restart of the broker. Method:
// small Btrfs disks, which are filled to the last block from outside the broker.

import (
	"fmt"
	"math"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// copyOnWrite opens a broker on a disk with Btrfs, with that many messages in queue q.
func copyOnWrite(t *testing.T, messages int) *fullRun {
	noLeaks(t)
	if *fullFills == 0 && testing.Short() {
		t.Skip("it mounts")
	}
	r := &fullRun{t: t, disk: newDisk(t, "btrfs", 256<<20, *fullFills > 0), minFree: -1}
	require.NoError(t, r.open())
	t.Cleanup(func() { _ = r.b.Close() }) // before the disk is unmounted
	require.NoError(t, r.b.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"}))
	for n := range messages {
		send(t, r.b, "q", fmt.Sprint(n))
	}
	return r
}

// The log tells Btrfs to write in place, so acks are fsynced to preallocated blocks.
func TestCopyOnWrite(t *testing.T) {
	const messages = 300
	r := copyOnWrite(t, messages)
	remove := r.ballast(math.MaxInt)
	bounded, cancel := testenv.Context(ctx)
	defer cancel()
	for n := range messages {
		d, err := r.b.Get(bounded, "q")
		require.NoError(t, err, "message %d", n)
		require.Equal(t, fmt.Sprint(n), string(d.Body))
		require.NoError(t, d.AckSync(bounded), "message %d", n)
	}
	remove()
	r.accepts("others have removed their files")
	require.NoError(t, r.b.Close())
	require.Empty(t, r.disk.files())
}

// A snapshot shares the preallocated blocks, so that each is copied once more when it is written. An ack that finds no free block waits for
// one.
func TestCopyOnWriteSnapshot(t *testing.T) {
	r := copyOnWrite(t, 2)
	bounded, cancel := testenv.Context(ctx)
	defer cancel()
	d, err := r.b.Get(bounded, "q")
	require.NoError(t, err)
	_, err = run("btrfs", "subvolume", "snapshot", r.disk.dir, filepath.Join(r.disk.dir, "snapshot"))
	require.NoError(t, err)
	remove := r.ballast(math.MaxInt)
	acked := make(chan error, 1)
	go func() { acked <- d.AckSync(bounded) }() // ends when there is space
	testenv.Until(t, func() bool { return inspect.Stats(t, r.b).Storage.DiskFull }, "a full disk")
	refused := r.b.PublishAsync(bounded, bourse.Message{RoutingKey: "q"})
	remove()
	require.ErrorIs(t, refused.Wait(bounded), bourse.ErrDiskFull)
	require.NoError(t, <-acked)
	r.accepts("others have removed their files")
	require.NoError(t, r.b.Close())
	require.NoError(t, r.open())
	require.Equal(t, []string{"1"}, drain(t, r.b, "q"))
	require.NoError(t, r.b.Close())
	require.Empty(t, r.disk.files())
}
