package replicaset

import (
	"context"

	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/localengine"
)

// skipLostNumbers keeps a restored directory from issuing the numbers that its original may have issued after the backup. It runs before
// the session of r is opened, and so before any message arrives.
func (m *singleProcess) skipLostNumbers(r *replica.Replica) {
	if r != m.set.First || !m.engine.Store().Restored() {
		return
	}
	ctx := context.Background() // both calls end when the log closes
	if _, err := r.Log.Call(ctx, commandlog.LazilyEvenIfFull, localengine.NewSkip().AppendTo); err != nil {
		return // the session gets the same error
	}
	if err := m.engine.FinishRestore(ctx); err != nil && m.env.CheckOpen() == nil {
		m.env.Log.Warn("no checkpoint was written after the restore; the next start tries again", "err", err)
	}
}

// logEmptyStart makes a volume that was not mounted visible.
func (m *singleProcess) logEmptyStart() {
	if dir, empty := m.engine.StartedEmpty(); empty {
		m.env.Log.Info("the directory was empty, so the broker starts without queues or messages; "+
			"if it should have data, check that its volume is mounted", "dir", dir)
	}
}
