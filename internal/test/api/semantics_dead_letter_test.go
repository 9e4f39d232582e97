package api_test

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: a DeadLetter with only a RoutingKey sends dead letters to the queue of that name, and an empty DeadLetter keeps its old meaning.
// Method: a queue of a golden directory is updated from each form to the next. Each time, one message is dead-lettered by its
// consumer and one by its TTL, after a restart and after a crash.
func TestDeadLetterToAQueue(t *testing.T) {
	const gone = ""
	def := bourse.Queue{Name: "times", TTL: 24 * time.Hour} // as golden_test.go has it
	dir := t.TempDir()
	copyDir(t, filepath.Join(goldenDir, "closed"), dir)
	clock := newClock()
	b := open(t, bourse.Options{Dir: dir, Clock: clock})
	where := func(id string) (queue string) {
		for _, q := range inspect.Stats(t, b).Queues {
			if m, err := inspect.Find(ctx, b, q.Name, id); err == nil {
				require.Empty(t, queue, "it is in two queues")
				require.NotEmpty(t, m.Deaths, "%s in %s: %v", id, q.Name, m.State)
				queue = q.Name
			}
		}
		return queue
	}
	for i, step := range []struct {
		to                bourse.DeadLetter
		rejected, expired string
	}{
		{bourse.DeadLetter{}, bourse.ParkingQueue, gone},
		{bourse.DeadLetter{RoutingKey: "rest"}, "rest", "rest"},
		{bourse.DeadLetter{RoutingKey: "missing"}, bourse.ParkingQueue, bourse.ParkingQueue},
		{bourse.DeadLetter{RoutingKey: "times"}, "times", bourse.ParkingQueue}, // only who rejects can end a circle
		{bourse.DeadLetter{Exchange: "rest"}, "rest", "rest"},
		{bourse.DeadLetter{RoutingKey: bourse.ParkingQueue}, bourse.ParkingQueue, bourse.ParkingQueue},
		{bourse.DeadLetter{Discard: true}, gone, gone},
		{bourse.DeadLetter{}, bourse.ParkingQueue, gone},
	} {
		if i > 0 {
			def.DeadLetter = step.to
			var other *bourse.PreconditionError
			require.ErrorAs(t, b.Declare(ctx, def), &other)
			require.Contains(t, other.Fields[0].Field, "DeadLetter.")
			require.NoError(t, b.Update(ctx, def))
		}
		for _, crash := range []bool{false, true} {
			if crash { // the copy is what a killed process leaves
				killed := t.TempDir()
				copyDir(t, dir, killed)
				dir = killed
			}
			require.NoError(t, b.Close())
			b = open(t, bourse.Options{Dir: dir, Clock: clock}, def)
			_, err := b.Purge(ctx, "times")
			require.NoError(t, err)
			id := fmt.Sprint(i, crash)
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "times", ID: id + " rejected"}))
			require.NoError(t, mustGet(t, b, "times").Reject("no"))
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "times", ID: id + " expired", TTL: time.Second}))
			advance(t, b, clock, 2*time.Second)
			require.Equal(t, []string{step.rejected, step.expired}, []string{where(id + " rejected"), where(id + " expired")}, "%+v", step)
		}
	}
}
