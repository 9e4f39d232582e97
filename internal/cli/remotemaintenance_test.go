package cli

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/resizetest"
)

// reporting is a node with a fixed report. R is logapi.Report, which this package may not import.
type reporting[R any] struct {
	*resizetest.Resizer
	report R
}

func (r reporting[R]) Report() R { return r.report }

func withReport[R any](node *resizetest.Resizer, report R) bourse.Engine {
	return reporting[R]{node, report}
}

func TestMaintenanceAtANodeThatIsNotReady(t *testing.T) {
	node := resizetest.New(t)
	report := node.Report()
	report.NotReady = "it reaches no majority"
	p := testBroker{t: t, b: brokertest.Open(t, bourse.Options{Engine: withReport(node, report)})}.listening(loopback(t), nil)
	interrupted, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &screen{}
	command := func(c *call) error {
		return c.maintain(0, func(ctx context.Context, _ *bourse.Broker) (int, error) {
			out.await(t, "which is not ready: it reaches no majority")
			cancel()
			return exitError, ctx.Err() // as Backup does without a majority
		})
	}
	program := Program{Name: "bourse", Commands: []Command{{Name: "wait", target: targetConnection, run: command}}}
	require.Equal(t, exitError, program.run(console{interrupted, nil, out, out}, []string{"wait", "-at", p.at}))
	require.Contains(t, out.String(), p.at+" answers, but is not ready")
	require.NotContains(t, out.String(), "no answer")
}

func TestImportedDirectoryIsNamed(t *testing.T) {
	dir := filled(t)
	require.NoError(t, os.Rename(filepath.Join(dir, "FORMAT"), filepath.Join(dir, "FORMAT.imported")))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "FORMAT"), []byte("bourse log, format 9999\n"), 0o600))
	for _, args := range [][]string{
		{"check", dir}, {"stats", dir}, {"dump", dir}, {"compact", dir}, {"repair", dir}, {"backup", dir, t.TempDir()},
		{"pause", dir, "jobs"}, {"serve", "-dir", dir},
	} {
		out, result := runInBackground(t, args...)
		require.Equal(t, exitError, result(), args)
		require.Contains(t, out.String(), "a cluster has imported", args)
	}
}
