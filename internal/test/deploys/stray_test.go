package deploys

// Goal: a start without Wait never takes over from a running broker. Method: cross the program, whether the service has Wait, its load, and
// the directory of a second instance that has the same bucket by mistake.

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// runStray runs an instance without Wait that neither the supervisor nor the traffic knows, and wants it to fail and to leave no trace.
func (w *world) runStray(dir string) {
	in := w.makeInstance(&replica{release: release{noWait: true, dir: dir}, name: "stray", ctx: w.ctx, stray: true}, 1, new(storage.MemFS))
	result := make(chan error, 1)
	w.running.Go(func() { result <- w.program.main(in) })
	// Each virtual host has a chain of its own, so one may find a later state there while another still waits for a sign of life.
	serves := func(host string) bool { return in.broker(host) == nil || in.broker(host).Health().Live }
	hasFailed := func() bool { return len(result) > 0 || !slices.ContainsFunc(w.program.hosts, serves) }
	w.must(leaseTime, "the second instance fails", hasFailed)
	if w.program.name == serve.name && len(result) == 0 { // It ends only by its probe.
		for _, host := range w.program.hosts {
			require.ErrorIs(w.t, in.broker(host).Declare(w.ctx, bourse.Queue{Name: "more"}), bourse.ErrForeignDir)
		}
		time.Sleep(time.Minute) // No virtual host may claim its chain later.
		in.stop()
		<-result
	} else {
		require.ErrorIs(w.t, <-result, bourse.ErrForeignDir)
	}
	for _, c := range w.store.Changes() {
		if c.By == in.bucket && !strings.Contains(c.Name, "probe") {
			w.line.violate("", "the second instance has written %s", c.Name)
		}
	}
}

func TestASecondInstanceWithoutWait(t *testing.T) {
	isWhole := testenv.Size(0, 1) == 1
	for p, program := range programs {
		for cell := range 8 {
			noWait, copies, load := cell&1 != 0, cell&2 != 0, cell&4 != 0
			if !isWhole && p > 0 && (!copies || load && program.name != serve.name) {
				continue
			}
			t.Run(fmt.Sprintf("%s/wait=%t/copy=%t/load=%t", program.name, !noWait, copies, load), func(t *testing.T) {
				testenv.SkipUnlessSampled(t, 9)
				simulate(t, program, func(w *world) {
					dir, strayDir := w.t.TempDir(), w.t.TempDir()
					r := w.first(release{noWait: noWait, dir: dir})
					owner := w.current(r)
					w.give(owner, job{name: "delayed", delay: 3 * time.Minute})
					time.Sleep(5 * time.Second)
					synctest.Wait()
					if copies {
						require.NoError(w.t, os.CopyFS(strayDir, os.DirFS(dir)))
					}
					stop := func() {}
					if load {
						stop = w.load()
					}
					w.runStray(strayDir)
					w.judgeMinuteAfterOutage(owner, false)
					stop()

					w.disturb(0)
					owner.stop()
					w.must(settleTime, "the service restarts", func() bool { return w.current(r) != owner && w.current(r).isReady() })
					w.judge(3 * time.Minute)
				})
			})
		}
	}
}

// All virtual hosts serve at once, and upload when the one heartbeat has stayed silent.
func TestARestartWithoutWaitAfterACrash(t *testing.T) {
	inEachProgram(t, func(w *world) {
		dir, image := w.t.TempDir(), w.t.TempDir()
		r := w.first(release{noWait: true, dir: dir})
		ids := w.give(w.current(r), job{name: "delayed", delay: time.Minute})
		synctest.Wait()
		require.NoError(w.t, os.CopyFS(image, os.DirFS(dir)))
		w.current(r).kill()
		w.retire(r)

		r = w.deploy("new", release{noWait: true, dir: image})
		w.awaitReady(r, 2*time.Second)
		in := w.current(r)
		uploads := func() (hosts int) {
			folders := map[string]bool{}
			for _, c := range w.store.Changes() {
				if folder, _, isLink := strings.Cut(c.Name, "log/"); isLink && c.By == in.bucket {
					folders[folder] = true
				}
			}
			return len(folders)
		}
		time.Sleep(20 * time.Second)
		require.Zero(w.t, uploads())
		w.must(10*time.Second, "each virtual host uploads", func() bool { return uploads() == len(w.program.hosts) })
		w.judge(time.Minute)
		require.True(w.t, w.jobs.haveSucceeded(ids...))
		for _, request := range in.bucket.TakeRequests() {
			require.False(w.t, request.Op == buckettest.Create && strings.Contains(request.Name, "/lease/"), "a second heartbeat")
		}
	})
}
