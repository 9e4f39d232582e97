package admin_test

// Goal: an action reaches the messages that change state while it runs, or says that it is not complete.
// Method: Browse polls the context after each message, so the context of the request changes the queue at a chosen point of the action.

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// polling serves a request, and calls polled whenever the handler checks its context.
func (f *fixture) polling(line string, polled func()) object {
	ctx := f.ctx
	defer func() { f.ctx = ctx }()
	f.ctx = endingContext{ctx, func() {}, func() bool { polled(); return false }}
	return f.decoded(f.serve(line))
}

// during serves a request, and calls change when the action is in its first page of messages.
func (f *fixture) during(line string, change func()) object {
	var mu sync.Mutex // the changes of an action poll too, on other goroutines, and Browse must not go on while one of them calls change
	polls := 0
	return f.polling(line, func() {
		mu.Lock()
		defer mu.Unlock()
		polls++
		if polls == 10 {
			change()
		}
	})
}

func TestCancelReachesMessagesThatBecomeDue(t *testing.T) {
	for _, shards := range []int{0, 3} {
		for _, transient := range []bool{false, true} {
			for _, query := range []string{"all=true", "state=ready&state=delayed", "header=even"} {
				for _, selects := range []bool{false, true} {
					t.Run(fmt.Sprint(shards, transient, query, selects), func(t *testing.T) {
						testenv.SkipUnlessSampled(t, 6)
						f, body := newFixture(t, bourse.Queue{Name: "q", Shards: shards}), ""
						f.sendMany("q", 300, bourse.Message{Delay: time.Hour, Transient: transient})
						if selects {
							body = f.selections("q", "")
						}
						f.during("POST /queues/q/cancel?"+query+body, func() {
							f.clock.Advance(time.Hour)
							late := bourse.Message{RoutingKey: "q", ID: "late", Headers: map[string]any{"even": true}}
							assert.NoError(t, f.b.Publish(t.Context(), late))
						}).has(t, `{"matched":300,"done":300,"skipped":0,"complete":true}`)
						assert.Equal(t, "late", f.ids("q", ""))
					})
				}
			}
		}
	}
}

func TestStateFilterSparesMessagesThatLeaveTheState(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.sendMany("q", 300, bourse.Message{Delay: time.Hour})
	f.during("POST /queues/q/cancel?state=delayed"+f.selections("q", ""), func() { f.clock.Advance(time.Hour) }).
		has(t, `{"matched":300,"done":64,"skipped":236,"complete":true}`)
	assert.Equal(t, 236, f.stats("q").Ready)
}

func TestActionsReachMessagesThatAConsumerReturns(t *testing.T) {
	const parked = bourse.ParkingQueue
	for _, action := range []string{"cancel?all=true", "promote", "replay"} {
		for _, selects := range []bool{false, true} {
			t.Run(fmt.Sprint(action, selects), func(t *testing.T) {
				f, body := newFixture(t, bourse.Queue{Name: "q"}), ""
				f.sendMany("q", 100, bourse.Message{})
				f.kill("q", 100, "no")
				var held *bourse.Delivery
				for i := range 100 {
					d, err := f.b.Get(f.ctx, parked)
					require.NoError(t, err)
					held = d
					if i < 99 {
						require.NoError(t, d.Release(time.Hour))
					}
				}
				delayed := func() { // a confirmed call, so the releases before it are applied
					assert.NoError(t, f.b.Pause(t.Context(), parked))
				}
				delayed()
				if selects {
					body = f.selections(parked, "")
				}
				f.during("POST /queues/"+parked+"/"+action+body, func() {
					assert.NoError(t, held.Release(time.Minute)) // before the others, where the action has been
					delayed()
				}).has(t, `{"matched":100,"done":100,"complete":true}`)
				s := f.stats(parked)
				assert.Zero(t, s.Delayed+s.Unacked)
			})
		}
	}
}

func TestActionThatCannotCatchUpIsNotComplete(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	for i := range 200 {
		f.send("q", bourse.Message{Delay: time.Duration(i+1) * time.Second})
	}
	var busy atomic.Bool
	o := f.polling("POST /queues/q/cancel?state=ready", func() {
		if busy.CompareAndSwap(false, true) {
			if brokertest.Stats(t, f.b, "q").Ready == 0 {
				f.clock.Advance(time.Second)
			}
			busy.Store(false)
		}
	})
	o.has(t, `{"error.type":"interrupted","result.complete":false}`)
	assert.Contains(t, o.text("error.message"), "may be left")
}
