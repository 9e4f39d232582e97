package boursetest

import (
	"fmt"
	"slices"

	"github.com/boursemq/bourse"
)

// RunUntilAwait is like RunAll, but stops as soon as the durable job with an ID waits for the signal with that name. The test can then send
// the signal with durable.Signal, and go on with RunAll. If it goes on without the signal, the wait times out. For
// durable.AwaitAny, the name is that of any of its signals, or that of the wait.
//
// Sleeps, retries and other waits on the way take no time. The test fails if the job ends without waiting for the signal.
func (b *Broker) RunUntilAwait(queue, id, signal string) []Run {
	b.t.Helper()
	var last bourse.Status
	runs, reached := b.runUntil(func() bool {
		var err error
		last, err = b.Status(b.ctx, queue, id)
		b.check(err)
		wait, _ := last.Journal.Suspension()
		return wait.Kind == bourse.EntryAwaiting && (wait.Name == signal || slices.Contains(wait.Signals, signal))
	})
	if !reached {
		state := string(last.State)
		if last.Note != "" {
			state += fmt.Sprintf(" (%q)", last.Note)
		}
		b.t.Fatalf("boursetest: job %q in %q is %s, and has not waited for the signal %q; the runs:%s", id, queue, state, signal,
			lines(runs, Run.String))
	}
	return runs
}
