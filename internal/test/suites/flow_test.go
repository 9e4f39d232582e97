package suites_test

// Goal: the messages of waiting steps are in no queue, and still survive everything that moves or frees parts of the log. Method: the
// random graphs of package flowtest run half way, a maintenance operation runs on the data, and the oracle checks the rest of the run.

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/flowtest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// passSegments fills some 30 segments with messages that are acked, and waits until most of those segments are freed.
func passSegments(t *testing.T, b *bourse.Broker, fs storage.FS) {
	const messages = 2000
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	brokertest.Leave(t, b, messages, messages)
	testenv.Until(t, func() bool {
		names, err := fs.ReadDir("data")
		require.NoError(t, err)
		return len(slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".log") })) < 20
	}, "segments are freed")
}

func TestFlowsSurviveMaintenance(t *testing.T) {
	restarted := func(t *testing.T, fs *storage.MemFS) bourse.Options {
		return bourse.Options{Engine: onFS(t, crashed(fs))}
	}
	for name, treat := range map[string]func(t *testing.T, b *bourse.Broker, fs *storage.MemFS) bourse.Options{
		"freed segments": func(t *testing.T, b *bourse.Broker, fs *storage.MemFS) bourse.Options {
			passSegments(t, b, fs)
			return restarted(t, fs)
		},
		"compact": func(t *testing.T, b *bourse.Broker, fs *storage.MemFS) bourse.Options {
			passSegments(t, b, fs)
			require.NoError(t, b.Compact(ctx))
			return restarted(t, fs)
		},
		"backup": func(t *testing.T, b *bourse.Broker, fs *storage.MemFS) bourse.Options {
			passSegments(t, b, fs)
			var backup bytes.Buffer
			dir := t.TempDir()
			require.NoError(t, b.Backup(ctx, &backup))
			require.NoError(t, bourse.Restore(dir, &backup))
			return bourse.Options{Dir: dir}
		},
	} {
		t.Run(name, func(t *testing.T) {
			limited, cancel := testenv.Context(context.Background())
			defer cancel()
			fs, run := new(storage.MemFS), &flowtest.Run{Dir: t.TempDir(), Seed: 1, Graphs: 15}
			b := open(t, bourse.Options{Engine: onFS(t, fs)})
			require.NoError(t, flowtest.Block(limited, b))
			stop := run.Serve(limited, b, 0, 1)
			err := flowtest.AwaitBlocked(limited, b)
			stop()
			require.NoError(t, err)
			opts := treat(t, b, fs)
			require.NoError(t, run.Fork(t.TempDir(), func() {}).Finish(limited, open(t, opts)))
			require.NoError(t, run.Finish(limited, b)) // and without a restart
		})
	}
}
