package deploys

// Goal: an instance that has missed a part of the lease, as after SIGSTOP, still notices the end of the owner. Method: it is cut off until
// the owner has deleted the entries that it would read next.

import (
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/test/buckettest"
)

func TestAnInstanceThatHasMissedATakeoverNoticesTheNextCrash(t *testing.T) {
	const gap = time.Minute
	for _, was := range []string{"owner", "standby"} {
		t.Run(was, func(t *testing.T) {
			inEachProgram(t, func(w *world) {
				old := w.current(w.first(release{}))
				if was == "standby" {
					between := w.deploy("between", release{})
					w.awaitReady(between, settleTime)
					w.retire(between)
				}
				old.cutOff(gap, buckettest.Fails)
				r := w.deploy("new", release{})
				time.Sleep(gap + 30*time.Second)
				w.current(r).kill()
				w.retire(r)
				w.judge(0)
			})
		})
	}
}
