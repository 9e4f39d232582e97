package offline

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: the source of an import and its target can never both run, and a call that failed can be repeated. Method: a directory of a single
// process with three messages is imported, and then read like that of a stopped node.

func newSource(c testkit.Checker) string {
	dir := c.TempDir()
	b, err := bourse.NewBroker(c.Context(), bourse.Options{Dir: dir})
	c.OK(err)
	defer func() { c.OK(b.Close()) }()
	c.OK(b.Declare(c.Context(), bourse.Queue{Name: "jobs"}))
	for i := range 3 {
		_, err := b.Enqueue(c.Context(), "jobs", bourse.Message{Body: testkit.Body(i)})
		c.OK(err)
	}
	return dir
}

func newTarget(c testkit.Checker) Target {
	dir, err := datadir.RealPath(c.TempDir())
	c.OK(err)
	return Target{
		Dir: dir, ClusterName: "test", NodeID: 1, Address: "node-1:1", Groups: topology.Grouping{MaxGroups: 1},
		Logger:       slog.New(slog.DiscardHandler),
		SegmentBytes: 64 << 10,
		FreeSpace:    func(string) (int64, error) { return 1 << 40, nil },
	}
}

func TestImportIsRepeatableAndRetiresItsSource(t *testing.T) {
	c := testkit.Check(t)
	source, target := newSource(c), newTarget(c)
	state := func() (retired, importing bool) {
		_, retired = retiredFor(source)
		return retired, datadir.Exists(target.Dir, datadir.ImportingFile)
	}

	full := target
	full.FreeSpace = func(string) (int64, error) { return 0, nil }
	c.Is(Import(t.Context(), full, source), bourse.ErrDiskFull)
	retired, importing := state()
	c.Equal("false true", retired, importing)

	c.OK(Import(t.Context(), target, source))
	retired, importing = state()
	c.Equal("true false", retired, importing)
	c.OK(Import(t.Context(), target, source))
	c.Is(Import(t.Context(), newTarget(c), source), ErrNothingToImport)

	var backup bytes.Buffer
	report, err := Export(t.Context(), &backup, []string{target.Dir})
	c.OK(err)
	jobs := report.Queues[len(report.Queues)-1] // the parking queue comes first
	c.Equal("jobs 3 true", jobs.Name, jobs.Messages, report.Majority)
	c.Is(Restore(t.Context(), target, &backup), bourse.ErrForeignDir) // it was filled from another source

	fresh := newTarget(c)
	_, err = Recover(t.Context(), fresh, []string{target.Dir}, func(Report) bool { return false })
	c.Is(err, ErrNotConfirmed)
	written, err := os.ReadDir(fresh.Dir)
	c.Equal("[] <nil>", written, err)
}

func TestASourceMustGiveUpItsBucket(t *testing.T) {
	c := testkit.Check(t)
	source, target := newSource(c), newTarget(c)
	b, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: source, Offsite: bourse.Offsite{Bucket: buckettest.New()}})
	c.OK(err)
	c.OK(b.Close())

	note := filepath.Join(source, "BUCKET")
	err = Import(t.Context(), target, source)
	c.Is(err, bourse.ErrForeignDir)
	_, retired := retiredFor(source)
	c.Equal("true false", strings.HasSuffix(err.Error(), "delete its prefix in the bucket and the file "+note), retired)

	c.OK(os.Remove(note))
	c.OK(Import(t.Context(), target, source))
}

func TestWrongDirectoriesAreRefused(t *testing.T) {
	c := testkit.Check(t)
	target, other := newTarget(c), t.TempDir()
	c.Is(CheckApart(target.Dir, target.Dir), bourse.ErrForeignDir)
	c.Is(Import(t.Context(), target, other), ErrNothingToImport)
	c.Is(CheckOutside(filepath.Join(other, "new"), []string{other}), bourse.ErrInvalid)
	c.OK(CheckOutside(target.Dir, []string{other}))
	_, err := Plan(t.Context(), []string{other})
	c.Is(err, bourse.ErrForeignDir)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	c.Is(Restore(ctx, target, new(bytes.Buffer)), context.Canceled)
	written, err := os.ReadDir(target.Dir)
	c.Equal("[] <nil>", written, err)
}
