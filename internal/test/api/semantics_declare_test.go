package api_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: all calls validate and normalize a declaration alike. Method: what Declare refuses or normalizes is passed to the other calls.

// Delete uses only the names. Invalid settings must not reach the log, where they could not be decoded.
func TestDeleteLooksAtNames(t *testing.T) {
	dir := t.TempDir()
	ds := []bourse.Declaration{
		bourse.Queue{Name: "q"}, bourse.Exchange{Name: "e"},
		bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{RoutingKey: "q"}},
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	for _, bad := range []bourse.Declaration{
		bourse.Queue{Name: "q", Retry: bourse.Backoff{Factor: 11}},
		bourse.Queue{Name: "q", Retry: bourse.Backoff{Pauses: make([]time.Duration, bourse.MaxPauses+1)}},
		bourse.Exchange{Name: "e", Kind: 200, Alternate: "\xff"},
		bourse.Schedule{Name: "s", Message: bourse.Message{ID: "given"}},
		bourse.Schedule{Name: "s", Message: bourse.Message{Headers: map[string]any{"no value": struct{}{}}}},
	} {
		require.NoError(t, b.Declare(ctx, ds...))
		require.NoError(t, b.Delete(ctx, bad), "%+v", bad)
		require.Error(t, b.CheckContext(ctx, ds...), "%+v", bad)
	}
	require.NoError(t, b.Close())
	b, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, b.Close())
}

// Check takes a cron expression as Declare does: as it stands in a crontab, in capitals or not.
func TestCheckReadsCronAsDeclareDoes(t *testing.T) {
	s := bourse.Schedule{Name: "s", Cron: "\t0  3\t* * Sat-Sun\n", Message: bourse.Message{RoutingKey: "q"}}
	b := open(t, bourse.Options{}, s)
	require.NoError(t, b.CheckContext(ctx, s))
	s.Cron = "0 3 * * SAT-SUN"
	require.NoError(t, b.CheckContext(ctx, s))
	s.Cron = "0 4 * * SAT-SUN"
	require.ErrorIs(t, b.CheckContext(ctx, s), bourse.ErrPrecondition)
}

// Declarations beyond a limit do not reach the log, and neither do duplicates within a call.
func TestSemanticsDeclareCountsFirst(t *testing.T) {
	testenv.NotQuick(t)
	inProcessOnly(t, "a call of that size is refused before it is sent")
	b := open(t, bourse.Options{}, bourse.Exchange{Name: "h", Kind: bourse.HeadersMatch}, bourse.Queue{Name: "q"})
	large, many := make([]bourse.Declaration, 2000), make([]bourse.Declaration, bourse.MaxBindings+1)
	for i := range large {
		large[i] = bourse.Binding{Exchange: "h", Queue: "q", Key: strconv.Itoa(i), Headers: map[string]any{"h": long(60 << 10)}}
	}
	for i := range many {
		many[i] = bourse.Binding{Exchange: "h", Queue: "q", Key: strconv.Itoa(i)}
	}
	more := make([]bourse.Declaration, bourse.MaxDeclarations+1)
	before := inspect.Stats(t, b).Storage
	for says, call := range map[string]func() error{
		"declare: 250001 declarations in one call, the limit is 250000": func() error { return b.Declare(ctx, more...) },
		"delete: 250001 declarations in one call, the limit is 250000":  func() error { return b.Delete(ctx, more...) },
		"the limit is 100000 bindings":                                  func() error { return b.Declare(ctx, many...) },
		"the limit is 67108864 bytes for all bindings":                  func() error { return b.Declare(ctx, large...) },
		"the limit is 67108864 bytes for the bindings of one call":      func() error { return b.Delete(ctx, large...) },
	} {
		err := call()
		require.ErrorIs(t, err, bourse.ErrTooMany, says)
		require.ErrorContains(t, err, says)
	}
	require.Equal(t, before.Records, inspect.Stats(t, b).Storage.Records)

	require.NoError(t, b.Declare(ctx, large[:100]...))
	require.NoError(t, b.Declare(ctx, slices.Repeat(large[:100], 20)...))
	require.Less(t, inspect.Stats(t, b).Storage.Written-before.Written, uint64(16<<20), "6 MB for each call")
}

// A call that exceeds a limit by this node's view may not exceed it at the leader.
func TestSemanticsDeclareCountsWhereItLeads(t *testing.T) {
	e := &leadEngine{Engine: onFS(t, new(storage.MemFS))}
	b := open(t, bourse.Options{Engine: e, MaxQueues: 1}, bourse.Queue{Name: "q"})
	require.ErrorIs(t, b.Declare(ctx, bourse.Queue{Name: "more"}), bourse.ErrTooMany)
	e.machine.Lead(false)
	require.ErrorIs(t, b.Declare(ctx, bourse.Queue{Name: "more"}), bourse.ErrStorage)
	e.machine.Lead(true)
	require.ErrorIs(t, b.Declare(ctx, bourse.Queue{Name: "more"}), bourse.ErrTooMany)
}

// No command processes thousands of bindings itself.
func TestLongDeclareAndDeleteAreDrafted(t *testing.T) {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	ds := []bourse.Declaration{bourse.Exchange{Name: "x", Kind: bourse.Topic}, bourse.Queue{Name: "q"}}
	for i := range 1100 {
		ds = append(ds, bourse.Binding{Exchange: "x", Queue: "q", Key: fmt.Sprint("a.", i)})
	}
	require.ErrorIs(t, b.Declare(ctx, ds[1:]...), bourse.ErrNoExchange)
	require.ErrorIs(t, b.CheckContext(ctx, ds[1]), bourse.ErrNotFound)
	for _, gone := range [][]bourse.Declaration{ds[:1], ds[1:2], ds[2:]} {
		require.NoError(t, b.Declare(ctx, ds...))
		require.NoError(t, b.CheckContext(ctx, ds...))
		require.ErrorIs(t, b.DeleteIf(ctx, bourse.DeleteOnly{IfUnused: true}, ds[0]), bourse.ErrInUse)
		require.NoError(t, b.Delete(ctx, gone...))
		require.Error(t, b.CheckContext(ctx, ds[1000]))
	}
	require.Zero(t, undrafted(b))
}
