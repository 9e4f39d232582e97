package crossing

import (
	"bytes"
	"cmp"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func TestMain(m *testing.M) {
	testenv.CollectRarely()
	m.Run()
}

// host has the disk of a single process. Its methods are moves. Module replicate has the moves into a cluster and out of it.
type host struct {
	*testing.T
	fs           *storage.MemFS
	segmentBytes int
	report       bourse.RepairReport // of the last repair
}

func (h *host) open() *bourse.Broker { return h.openIn(h.fs, "data") }

// openIn opens a broker that writes no checkpoint by itself, so that a crash leaves the whole log to replay.
func (h *host) openIn(fs storage.FS, dir string) *bourse.Broker {
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{FS: fs, SegmentBytes: cmp.Or(h.segmentBytes, 4<<20)})
	require.NoError(h, err)
	b, err := bourse.NewBroker(h.Context(), bourse.Options{Engine: e})
	require.NoError(h, err)
	h.Cleanup(func() { _ = b.Close() })
	return b
}

func (h *host) stay(b *bourse.Broker) *bourse.Broker { return b }

func (h *host) kill(b *bourse.Broker) {
	h.fs = brokertest.Crashed(h.fs)
	require.NoError(h, b.Close())
}

func (h *host) crash(b *bourse.Broker) *bourse.Broker {
	h.kill(b)
	return h.open()
}

func (h *host) snapshot(b *bourse.Broker) *bourse.Broker {
	require.NoError(h, b.Compact(h.Context()))
	require.NoError(h, b.Close())
	return h.open()
}

func (h *host) backup(b *bourse.Broker) *bourse.Broker {
	var archive bytes.Buffer
	require.NoError(h, b.Backup(h.Context(), &archive))
	dir := filepath.Join(h.TempDir(), "restored")
	require.NoError(h, bourse.Restore(dir, &archive))
	return h.openIn(nil, dir)
}

const victim = "the record that will be corrupt"

// markGap publishes the message that repair corrupts. Repair cannot apply a corrupt message with a group, so it leaves a gap.
func (h *host) markGap(b *bourse.Broker) *bourse.Broker {
	require.NoError(h, b.Declare(h.Context(), bourse.Queue{Name: "victim"}))
	require.NoError(h, b.Publish(h.Context(), bourse.Message{RoutingKey: "victim", GroupID: "g", Body: []byte(victim)}))
	return b
}

func (h *host) repair(b *bourse.Broker) *bourse.Broker {
	h.kill(b)
	for _, part := range []string{victim[:12], victim[12:]} { // one flipped bit would be mended
		brokertest.Flip(h.T, h.fs, part)
	}
	shadow := func() storage.FS { return brokertest.Crashed(h.fs) }
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: shadow()})
	if err == nil {
		_, err = bourse.NewBroker(h.Context(), bourse.Options{Engine: e})
		_ = e.Close()
	}
	require.ErrorIs(h, err, bourse.ErrStorage, "the corrupt record must be in the part of the log that is replayed")
	report, err := backend.RepairOn(h.Context(), h.fs, shadow, "data")
	require.NoError(h, err)
	h.report = report.(bourse.RepairReport)
	require.Len(h, h.report.Losses, 1)
	return h.open()
}

func TestCrossing(t *testing.T) {
	type move = func(*host, *bourse.Broker) *bourse.Broker
	transient := func(d Detour) bool { return d.Transient }
	for _, c := range []struct {
		name          string
		midway, atEnd move
		without       func(Detour) bool
	}{
		{"running", (*host).stay, (*host).stay, func(Detour) bool { return false }},
		{"crash", (*host).crash, (*host).crash, transient},
		{"snapshot", (*host).snapshot, (*host).snapshot, transient},
		{"backup", (*host).backup, (*host).backup, transient},
		{"repair", (*host).markGap, (*host).repair, func(d Detour) bool { return d.Removes }},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := &host{T: t, fs: new(storage.MemFS)}
				midway := func(b *bourse.Broker) *bourse.Broker { return c.midway(h, b) }
				atEnd := func(b *bourse.Broker) *bourse.Broker { return c.atEnd(h, b) }
				Run(t, h.open(), slices.DeleteFunc(slices.Clone(Detours), c.without), midway, atEnd)
			})
		})
	}
}

func TestEveryFieldIsCrossed(t *testing.T) {
	requireCrossed(t, messages[:], map[string][]string{
		"they choose the queues":          {"Exchange", "RoutingKey", "Mandatory", "MoreKeys"},
		"such a message survives no move": {"Transient"},
	})
	requireCrossed(t, queues, map[string][]string{
		"each trip sets it":                     {"DeadLetter"},
		"they act only on deliveries":           {"AckDeadline", "SingleActiveConsumer", "AllowGet", "Inbox"},
		"they only pace deliveries":             {"Rate", "GroupRate", "Concurrency"},
		"they say where the queue is":           {"AtomicSet", "Shards", "Replicas"},
		"they say when the queue ends":          {"Transient", "AutoDelete", "Exclusive", "DeleteOnCancel"},
		"such a queue holds no waiting message": {"ZeroMessages", "ZeroBytes"},
		"only an update reads it":               {"TTLGeneration"},
		"the queue does not read it":            {"Note"},
	})
}

// requireCrossed fails for a field of T that no feature sets, unless exempt gives a reason.
func requireCrossed[T any](t *testing.T, features []T, exempt map[string][]string) {
	for field := range reflect.TypeFor[T]().Fields() {
		classified := slices.ContainsFunc(features, func(f T) bool { return !reflect.ValueOf(f).FieldByIndex(field.Index).IsZero() })
		for _, names := range exempt {
			classified = classified || slices.Contains(names, field.Name)
		}
		assert.True(t, classified, "set %T.%s in features.go, or say here why no detour can affect it", features[0], field.Name)
	}
}
