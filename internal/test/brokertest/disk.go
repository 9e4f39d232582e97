package brokertest

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/storage"
)

// OpenSmall opens a broker with small files. It does not compress bodies, so that they fill a disk.
func OpenSmall(fs storage.FS, dir string) (*bourse.Broker, error) {
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{FS: fs, SegmentBytes: 64 << 10, CheckpointBytes: 128 << 10, MinFreeDisk: -1})
	if err != nil {
		return nil, err
	}
	return bourse.NewBroker(ctx, bourse.Options{Engine: e, Compression: bourse.CompressOff}) // so that bodies fill a disk
}

// FillUp publishes messages until the disk is full. It returns the ids of the confirmed messages.
func FillUp(t *testing.T, b *bourse.Broker, from int) []string {
	var confirmed []string
	body := make([]byte, 4000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(body) // Read cannot fail; random bytes do not compress
	for n := from; ; n++ {
		require.Less(t, n, 1<<20)
		id := fmt.Sprintf("m%d", n)
		err := b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: id, Body: body})
		if err != nil {
			require.ErrorIs(t, err, bourse.ErrDiskFull)
			require.NotErrorIs(t, err, bourse.ErrUnknownOutcome)
			return confirmed
		}
		confirmed = append(confirmed, id)
	}
}

// Flip flips one bit in every copy of text in the log. A second call flips the bits back.
func Flip(t *testing.T, fs storage.FS, text string) {
	t.Helper()
	names, err := fs.ReadDir("data")
	require.NoError(t, err)
	found := 0
	for _, name := range names {
		if !strings.HasSuffix(name, ".log") {
			continue
		}
		f, err := fs.Open(filepath.Join("data", name))
		require.NoError(t, err)
		size, err := f.Size()
		require.NoError(t, err)
		b := make([]byte, size)
		_, err = f.ReadAt(b, 0)
		require.NoError(t, err)
		last := len(text) - 1
		for i := 0; i+last < len(b); i++ {
			if string(b[i:i+last]) == text[:last] && b[i+last]&^0x80 == text[last] {
				found++
				_, err = f.WriteAt([]byte{b[i+last] ^ 0x80}, int64(i+last))
				require.NoError(t, err)
			}
		}
		require.NoError(t, f.Close())
	}
	require.NotZero(t, found, "%q is not there", text)
}

// Stored declares q and sends bodies to it. It closes the broker once a checkpoint covers them.
func Stored(t *testing.T, fs storage.FS, q bourse.Queue, bodies ...string) {
	t.Helper()
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: OnFS(t, fs)})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, q))
	Send(t, b, q.Name, bodies...)
	require.NoError(t, b.Compact(ctx))
	require.NoError(t, b.Close())
}

// Leave publishes n messages to "q", and acks all of them except the first of each group of every messages. It returns the ids of the
// messages that stay.
func Leave(t *testing.T, b *bourse.Broker, n, every int) (stay []string) {
	t.Helper()
	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: n})
	require.NoError(t, err)
	body := make([]byte, 1000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(body) // Read cannot fail
	for i := range n {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: fmt.Sprint("m", i), Body: body}))
		d, err := s.Next(ctx)
		require.NoError(t, err)
		if i%every == 0 {
			stay = append(stay, d.ID)
		} else {
			require.NoError(t, d.AckSync(ctx))
		}
	}
	require.NoError(t, s.Close())
	return stay
}

// IDs returns the ids of the messages in a queue, in order.
func IDs(t *testing.T, b *bourse.Broker, queue string) (ids []string) {
	t.Helper()
	for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
		require.NoError(t, err)
		ids = append(ids, m.ID)
	}
	return ids
}
