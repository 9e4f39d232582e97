package dbtest_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/outbox"
)

// A relay leaves the row of a unique job behind, as after a crash. The copy that its successor could publish must not cost the next run.
func TestARowThatIsRelayedAgainCostsNoRunOfAUniqueJob(t *testing.T) {
	for name, c := range map[string]struct {
		dedup bourse.Dedup
		late  bool // the first run commits only after the second relay has published
	}{
		"UntilDone":    {dedup: bourse.Dedup{UntilDone: true}},
		"UntilStarted": {dedup: bourse.Dedup{UntilStarted: true}},
		"replacing":    {dedup: bourse.Dedup{UntilStarted: true, OnDuplicate: bourse.ReplaceWaiting}, late: true},
	} {
		t.Run(name, func(t *testing.T) {
			onEach(t, func(t *testing.T, in *instance) {
				in.declare(bourse.Queue{Name: "unique", Dedup: c.dedup})
				m, err := unique.Message("ann")
				require.NoError(t, err)
				in.tap.on(deletes, func() error { return errors.New("planned") })
				stop := in.run()
				in.commit(m)
				first := in.next("unique")
				if !c.late {
					in.requireAppliesOnce(first)
				}
				require.NoError(t, stop())
				in.tap.off()

				in.commit(m)
				require.Equal(t, 2, in.stats().Rows)
				in.with(in.b, outbox.Options{}).run()
				in.settled(0)
				if c.late {
					in.requireAppliesOnce(first)
				}
				in.requireAppliesOnce(in.next("unique"))
			})
		})
	}
}
