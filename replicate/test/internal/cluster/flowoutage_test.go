package cluster

// Goal: an outage of the whole cluster does not count against the hour of an open batch.

import (
	"errors"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

func TestOpenBatchSurvivesAnOutage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b, job := startBrokersWith(t, firstLeads), flow.NewJob(bourse.Kind[int]{Name: "k", Queue: "q"}, 1)
		submit := func(at *bourse.Broker, jobs int) *flow.Batch {
			batch, err := flow.NewBatch(at, flow.Flow{ID: "f"})
			for range jobs {
				err = errors.Join(err, batch.Add(ctxOf(t), job))
			}
			if err := errors.Join(err, batch.Flush(ctxOf(t))); err != nil {
				t.Fatal(err)
			}
			return batch
		}
		if err := b.at(0).Declare(ctxOf(t), bourse.Queue{Name: "q"}); err != nil {
			t.Fatal(err)
		}
		submit(b.at(1), 2)
		together(3, func(i int) { b.drop(i)() })
		clear(b.nodes)
		if err := b.start(); err != nil {
			t.Fatal(err)
		}
		for i, n := range b.nodes {
			b.clocks[i] = &steppedClock{start: time.Now()}
			b.clocks[i].by.Store(int64(flow.OpenTimeout + time.Minute))
			var err error
			b.all[i], err = bourse.NewBroker(ctxOf(t), bourse.Options{Engine: n, Clock: b.clocks[i]})
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := submit(b.at(2), 3).Close(ctxOf(t)); err != nil {
			t.Fatal(err)
		}
		s, err := flow.Get(ctxOf(t), b.at(0), "f")
		if err != nil || s.Counts != (flow.Counts{Total: 3, Active: 3}) {
			t.Fatalf("%+v, %v", s, err)
		}
	})
}
