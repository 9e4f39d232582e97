package jobs

// Goal: what is erased is in no later backup, and leaves the directory in time, at a bounded cost and without a loss. Method: search the
// raw bytes for the content of one job.

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/storage"
)

const scrubTime = time.Minute + time.Second

// secretsOnDisk returns the secrets in each file that has some, and that a power cut would leave.
func (h *host) secretsOnDisk() (found []string) {
	synctest.Wait()
	for _, fs := range []*storage.MemFS{h.fs, h.fs.Crash(storage.CrashLost, nil)} {
		names, err := fs.ReadDir("data")
		h.ok(err)
		for _, name := range names {
			f, err := fs.Open("data/" + name)
			h.ok(err)
			content, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<30))
			h.ok(err)
			h.ok(f.Close())
			if kinds := jobtest.Secrets(content); kinds != nil {
				found = append(found, fmt.Sprint(name, kinds))
			}
		}
	}
	return found
}

func (h *host) backup() []byte {
	var out bytes.Buffer
	h.ok(h.Backup(h.ctx, &out))
	return out.Bytes()
}

func (h *host) erase() { h.ok(h.EraseJob(h.ctx, "", jobtest.SecretID)) }

func (h *host) withoutHistory(queue string) bourse.Queue {
	q, err := h.QueueContext(h.ctx, queue)
	h.ok(err)
	q.History = bourse.History{Window: bourse.NoHistory}
	return q
}

func TestErasedJobLeavesBackupsAndDirectory(t *testing.T) {
	for name, erase := range map[string]func(h *host){
		"one job":   (*host).erase,
		"a history": func(h *host) { h.ok(h.EraseHistory(h.ctx, jobtest.SecretQueue)) },
		"a long history, which is freed in steps": func(h *host) {
			for i := range 3000 {
				h.PublishAsync(h.ctx, bourse.Message{RoutingKey: jobtest.SecretQueue, ID: fmt.Sprint(i)})
			}
			synctest.Wait()
			require.Len(h, brokertest.Drain(h, h.Broker, jobtest.SecretQueue), 3000)
			h.ok(h.EraseHistory(h.ctx, jobtest.SecretQueue))
		},
		"NoHistory by Update": func(h *host) { h.ok(h.Update(h.ctx, h.withoutHistory(jobtest.SecretQueue))) },
		"NoHistory by Reconcile": func(h *host) {
			_, err := h.Reconcile(h.ctx, bourse.ReconcileOptions{}, h.withoutHistory(jobtest.SecretQueue))
			h.ok(err)
		},
		"in a checkpoint": func(h *host) {
			h.ok(h.Compact(h.ctx))
			h.erase()
		},
		"copied by compaction": func(h *host) {
			h.ok(h.Declare(h.ctx, bourse.Queue{Name: "hot"}))
			h.finish("hot", 100, 30<<10)
			h.erase()
		},
		"closed": func(h *host) {
			h.erase()
			h.ok(h.Close())
			h.open()
		},
		"killed": func(h *host) {
			h.erase()
			h.kill()
			h.open()
		},
		"power cut": func(h *host) {
			h.erase()
			h.fs = h.fs.Crash(storage.CrashLost, nil)
			h.ok(h.Close())
			h.open()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHost(t, bourse.Options{}, func(h *host) {
				jobtest.FinishSecret(h.T, h.Broker)
				require.NotEmpty(h, jobtest.Secrets(h.backup()))
				erase(h)
				backup := h.backup()
				require.Empty(h, jobtest.Secrets(backup))
				require.NotEmpty(h, h.secretsOnDisk())
				brokertest.Elapse(scrubTime)
				require.Empty(h, h.secretsOnDisk())
				jobtest.HasNeighbours(h.T, h.Broker)

				h.kill()
				h.open()
				jobtest.HasNeighbours(h.T, h.Broker)
				records := inspect.Stats(h, h.Broker).Storage.Records
				brokertest.Elapse(time.Hour)
				require.Equal(h, records, inspect.Stats(h, h.Broker).Storage.Records, "a restart does not repeat the work")

				h.ok(h.Close())
				h.fs = new(storage.MemFS)
				h.ok(storage.Restore(h.fs, "data", bytes.NewReader(backup)))
				h.open()
				jobtest.HasNeighbours(h.T, h.Broker)
			})
		})
	}
}

// A transaction is redacted for the erased job, and stays whole for the others, whatever their state.
func TestErasureSparesTheJobsOfTheSameCommand(t *testing.T) {
	q := bourse.Queue{Name: "q", History: bourse.History{Window: 24 * time.Hour}}
	withHost(t, bourse.Options{}, func(h *host) {
		var all []bourse.Message
		for _, id := range []string{"erased", "done", "unacked", "delayed", "ready"} {
			all = append(all, bourse.Message{RoutingKey: "q", ID: id, Body: []byte("body of " + id)})
		}
		h.ok(h.PublishAtomic(h.ctx, all))
		get := func() *bourse.Delivery {
			d, err := h.Get(h.ctx, "q")
			h.ok(err)
			return d
		}
		h.ok(get().Ack())
		done, result := get(), bytes.Repeat([]byte("result"), 100)
		get()
		h.ok(get().NackAfter(time.Hour))
		h.ok(done.SetResult(result))
		h.ok(done.AckAndPublish(h.ctx, bourse.Message{RoutingKey: "q", ID: "next", Body: []byte("body of erased too"), Delay: time.Hour}))
		h.ok(h.Cancel(h.ctx, h.job("next").Locator))
		h.ok(errors.Join(h.EraseJob(h.ctx, "q", "erased"), h.EraseJob(h.ctx, "q", "next")))

		backup := h.backup()
		require.False(h, bytes.Contains(backup, []byte("body of erased")))
		check := func() {
			for _, m := range all[1:] {
				require.Equal(h, m.Body, h.job(m.ID).Body)
			}
			require.Equal(h, result, h.job("done").Result)
		}
		h.ok(h.Compact(h.ctx))
		check()
		h.ok(h.Close())
		h.fs = new(storage.MemFS)
		h.ok(storage.Restore(h.fs, "data", bytes.NewReader(backup)))
		h.open()
		check()
	}, q)
}

func TestErasedStepLeavesTheCommandOfItsFlow(t *testing.T) {
	q := bourse.Queue{Name: "q", History: bourse.History{Window: 24 * time.Hour}}
	withHost(t, bourse.Options{}, func(h *host) {
		kind := bourse.Kind[string]{Name: "k", Queue: "q"}
		_, err := flow.Start(h.ctx, h.Broker, flow.Flow{Steps: flow.Chain(
			flow.NewStep("a", kind, "args of erased"), flow.NewStep("b", kind, "args of ready"), flow.NewStep("c", kind, "args of held"),
		)})
		h.ok(err)
		next := func() string {
			synctest.Wait()
			d, err := h.Get(h.ctx, "q")
			h.ok(err)
			h.ok(d.AckSync(h.ctx))
			return string(d.Body)
		}
		next()
		h.ok(h.EraseJob(h.ctx, "q", h.done("q")[0]))
		require.False(h, bytes.Contains(h.backup(), []byte("args of erased")))
		h.ok(h.Compact(h.ctx))
		require.Equal(h, `"args of ready""args of held"`, next()+next())
	}, q)
}

// Without its checkpoint, a restored directory is replayed from records of which the backup has left some out.
func TestRepairOfABackupWithoutErasedJobs(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		jobtest.FinishSecret(h.T, h.Broker)
		h.erase()
		require.GreaterOrEqual(h, h.repairBackup().Messages, int(brokertest.Stats(h, h.Broker, jobtest.SecretQueue).Delayed))
	})
}

// Repair replays the transaction but not the ack, which the backup has left out. The erased job must not come back with a body of zeros.
func TestRepairDoesNotReviveAnErasedJobOfATransaction(t *testing.T) {
	q := bourse.Queue{Name: "q", History: bourse.History{Window: 24 * time.Hour}}
	withHost(t, bourse.Options{}, func(h *host) {
		h.ok(h.PublishAtomic(h.ctx, []bourse.Message{
			{RoutingKey: "q", ID: jobtest.SecretID, Body: []byte("erased")},
			{RoutingKey: "q", ID: "zeros", Body: make([]byte, 6)},
		}))
		d, err := h.Get(h.ctx, "q")
		h.ok(err)
		h.ok(d.AckSync(h.ctx))
		h.erase()
		require.Equal(h, 1, h.repairBackup().Messages)
	}, q)
}

// repairBackup restores a backup, corrupts its checkpoint, and repairs it.
func (h *host) repairBackup() bourse.RepairReport {
	dir := h.TempDir()
	h.ok(bourse.Restore(dir, bytes.NewReader(h.backup())))
	checkpoints, err := filepath.Glob(filepath.Join(dir, "*.ckpt"))
	h.ok(err)
	h.ok(os.WriteFile(checkpoints[0], []byte("corrupt"), 0o600))
	report, err := bourse.Repair(h.ctx, dir)
	h.ok(err)
	return report
}

func TestErasureWaitsForARunningBackup(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		jobtest.FinishSecret(h.T, h.Broker)
		r, w := io.Pipe()
		go func() { w.CloseWithError(h.Backup(h.ctx, w)) }()
		synctest.Wait()
		h.erase()
		brokertest.Elapse(time.Hour)
		h.ok(storage.Restore(new(storage.MemFS), "data", r))
		_, err := io.Copy(io.Discard, r)
		h.ok(err)
		require.Empty(h, h.secretsOnDisk())
	})
}

func TestErasureIsRetriedAfterAFullDisk(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		jobtest.FinishSecret(h.T, h.Broker)
		h.erase()
		h.fs.SetCapacity(h.fs.Used())
		brokertest.Elapse(3 * scrubTime)
		jobtest.HasNeighbours(h.T, h.Broker)
		h.fs.SetCapacity(0)
		brokertest.Elapse(2 * scrubTime)
		require.Empty(h, h.secretsOnDisk())
		jobtest.HasNeighbours(h.T, h.Broker)
	})
}

func TestErasuresShareTheirWork(t *testing.T) {
	const jobs, backlogBytes = 30, 4 << 20
	q := bourse.Queue{Name: "q", History: bourse.History{Window: time.Hour}}
	withHost(t, bourse.Options{}, func(h *host) {
		for i := range jobs { // Each segment of the backlog has a job to erase.
			brokertest.Send(h, h.Broker, "backlog", strings.Repeat("b", backlogBytes/jobs))
			h.ok(h.take("q", fmt.Sprint(i), "").Ack())
		}
		written := func(erase ...int) uint64 {
			synctest.Wait()
			before := inspect.Stats(h, h.Broker).Storage.Written
			for _, i := range erase {
				h.ok(h.EraseJob(h.ctx, "q", fmt.Sprint(i)))
				brokertest.Elapse(time.Second)
			}
			brokertest.Elapse(3 * scrubTime)
			return inspect.Stats(h, h.Broker).Storage.Written - before
		}
		require.Zero(h, written())
		require.Less(h, written(0, 3, 6, 9, 12, 15, 18, 21, 24, 27), uint64(backlogBytes*5/4))
		require.Less(h, written(1), uint64(backlogBytes/4), "segments without dead records stay")
		require.Len(h, brokertest.Drain(h, h.Broker, "backlog"), jobs)
	}, q, bourse.Queue{Name: "backlog"})
}
