package api_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// Goal: the same as in golden_test.go, for what came with the rules safe_defaults. Method: testdata/goldensafedefaults has one state as a
// closed directory, a killed one and a backup. In the killed one, the queues "early…" are in the checkpoint, and their erased job has left
// the files; "late…" are in the log behind that. They were made by
//
//	go test -run TestGoldenSafeDefaults ./internal/test/api -rewrite
//
// which writes nothing if the directory is there.

const goldenSafeDefaultsDir = repositoryRoot + "/testdata/goldensafedefaults"

// fillGoldenErased erases a job whose command has another message, which stays.
func fillGoldenErased(t *testing.T, b *bourse.Broker, queue string) {
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: queue, History: bourse.History{Window: 24 * time.Hour}}))
	require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{
		{RoutingKey: queue, ID: "erased", Body: []byte("secret")}, {RoutingKey: queue, ID: "kept", Body: []byte("neighbour")},
	}))
	require.NoError(t, mustGet(t, b, queue).AckSync(ctx))
	require.NoError(t, b.EraseJob(ctx, queue, "erased"))
}

// fillGoldenExceeded lets a handler exceed the limit of its queue, with a publish and with a transaction.
func fillGoldenExceeded(t *testing.T, b *bourse.Broker, queue string) {
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: queue, MaxMessages: 1, Overflow: bourse.Block}))
	message := func(body string) bourse.Message { return bourse.Message{RoutingKey: queue, Body: []byte(body)} }
	require.NoError(t, b.Publish(ctx, message("parent")))
	require.NoError(t, b.WorkOne(ctx, queue, func(ctx context.Context, d *bourse.Delivery) error {
		return errors.Join(b.Publish(ctx, message("within")), b.Publish(ctx, message("beyond")), d.AckAndPublish(ctx, message("atomic")))
	}, bourse.WorkOptions{}))
}

// fillGoldenLostStep leaves a flow that has lost one step, and goes on with another.
func fillGoldenLostStep(t *testing.T, b *bourse.Broker, queue string) {
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: queue}))
	kind := bourse.Kind[int]{Name: "k", Queue: queue}
	_, err := flow.Start(ctx, b, flow.Flow{ID: queue, Steps: []flow.Step{
		flow.NewStep("lost", kind, 1), flow.NewStep("other", kind, 2), flow.NewStep("dependent", kind, 3, "lost"),
	}})
	require.NoError(t, err)
	require.NoError(t, b.Abort(ctx, queue, queue+"/lost"))
}

func makeGoldenSafeDefaults(t *testing.T, to string) {
	dir := t.TempDir()
	b, clock := goldenBroker(t, dir)
	for _, age := range []string{"early", "late"} {
		fillGoldenErased(t, b, age+"-erased")
		fillGoldenExceeded(t, b, age+"-exceeded")
		fillGoldenLostStep(t, b, age+"-flow")
		clock.Advance(0)
		if age == "early" {
			require.NoError(t, b.Compact(ctx))
		}
	}
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "last"})) // so that the log is on disk
	copyDir(t, dir, filepath.Join(to, "killed"))

	var backup bytes.Buffer
	zipped := gzip.NewWriter(&backup)
	require.NoError(t, errors.Join(b.Backup(ctx, zipped), zipped.Close(), b.Close()))
	require.NoError(t, os.WriteFile(filepath.Join(to, "backup.tar.gz"), backup.Bytes(), 0o600))
	copyDir(t, dir, filepath.Join(to, "closed"))
}

func TestGoldenSafeDefaults(t *testing.T) {
	if _, err := os.Stat(goldenSafeDefaultsDir); rewriting() && err != nil {
		makeGoldenSafeDefaults(t, goldenSafeDefaultsDir)
	}
	root := t.TempDir()
	require.NoError(t, os.CopyFS(root, os.DirFS(goldenSafeDefaultsDir)))
	for name, dir := range map[string]string{
		"closed": filepath.Join(root, "closed"), "killed": filepath.Join(root, "killed"),
		"backup": restoreGolden(t, filepath.Join(root, "backup.tar.gz")),
	} {
		t.Run(name, func(t *testing.T) {
			b, clock := goldenBroker(t, dir)
			defer b.Close()
			for _, age := range []string{"early", "late"} {
				_, err := b.Job(ctx, age+"-erased", "erased")
				require.ErrorIs(t, err, bourse.ErrNotFound)
				require.Equal(t, []string{"neighbour"}, drain(t, b, age+"-erased"))
				require.Equal(t, []string{"within", "beyond", "atomic"}, drain(t, b, age+"-exceeded"))

				require.Equal(t, []string{"2"}, drain(t, b, age+"-flow"))
				ended, err := flow.Wait(ctx, b, age+"-flow")
				require.NoError(t, err)
				require.Equal(t, flow.Counts{Total: 3, Done: 1, Cancelled: 2}, ended.Counts)
				require.NoError(t, flow.Skip(ctx, b, age+"-flow", "lost"))
				clock.Advance(0)
				require.Equal(t, []string{"3"}, drain(t, b, age+"-flow"))
			}
		})
	}
}
