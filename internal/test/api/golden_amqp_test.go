package api_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: the same as in golden_test.go, for what came with machine.RulesAMQP. Method: testdata/goldenamqp is what a killed process left,
// with each addition both in its checkpoint and in the log behind that. It was made by
//
//	go test -run TestGoldenAMQP ./internal/test/api -rewrite
//
// which writes nothing if the directory is there.

const goldenAMQPDir = repositoryRoot + "/testdata/goldenamqp/killed"

// goldenAMQP returns the durable declarations of one half, whose names begin with p.
func goldenAMQP(p string) []bourse.Declaration {
	return []bourse.Declaration{
		bourse.Exchange{Name: p + "dead", Internal: true, AutoDelete: true, Note: "x"}, bourse.Queue{Name: p + "more"},
		bourse.Queue{Name: p + "q", DeleteOnCancel: true, Note: "q", DeadLetter: bourse.DeadLetter{Exchange: p + "dead"}},
		bourse.Queue{Name: p + "r", SingleActiveConsumer: true, AllowGet: true, DeadLetter: bourse.DeadLetter{DefaultExchange: true}},
		bourse.Queue{Name: p + "s", DeadLetter: bourse.DeadLetter{Exchange: p + "dead", EmptyKey: true}},
		bourse.Binding{Exchange: p + "dead", Queue: p + "more", Key: "second", Note: "b"},
	}
}

func makeGoldenAMQP(t *testing.T, to string) {
	dir := t.TempDir()
	b, _ := goldenBroker(t, dir)
	defer b.Close()
	for _, p := range []string{"early.", "late."} {
		brief := bourse.Exchange{Name: p + "brief", Transient: true}
		require.NoError(t, b.Declare(ctx, append(goldenAMQP(p), brief, bourse.Binding{Exchange: brief.Name, Queue: p + "q"})...))
		m := bourse.Message{RoutingKey: p + "q", MoreKeys: []string{"second", p + "r"}, Properties: []byte(p)}
		require.NoError(t, b.Publish(ctx, m))
		for _, queue := range []string{"q", "r"} {
			s, err := b.Subscribe(ctx, p+queue, bourse.SubscribeOptions{Exclusive: true})
			require.NoError(t, err)
			next(t, s)
			if queue == "r" {
				require.NoError(t, s.Cancel(ctx))
			}
		}
		if p == "early." {
			require.NoError(t, b.Compact(ctx))
		}
	}
	copyDir(t, dir, to)
}

func TestGoldenAMQP(t *testing.T) {
	if _, err := os.Stat(goldenAMQPDir); rewriting() && err != nil {
		makeGoldenAMQP(t, goldenAMQPDir)
	}
	fresh, old := t.TempDir(), t.TempDir()
	makeGoldenAMQP(t, fresh)
	copyDir(t, goldenAMQPDir, old)
	want := inspect.Declarations(t, open(t, bourse.Options{}, append(goldenAMQP("early."), goldenAMQP("late.")...)...))
	for _, dir := range []string{old, fresh} {
		b, _ := goldenBroker(t, dir)
		require.Equal(t, want, inspect.Declarations(t, b))
		for _, p := range []string{"early.", "late."} {
			require.Equal(t, p, string(mustGet(t, b, p+"r").Properties))
			require.NoError(t, mustGet(t, b, p+"q").Reject(""))
			require.Equal(t, p, string(next(t, consume(t, b, p+"more", 1)).Properties))
		}
		require.NoError(t, b.Close())
	}
}
