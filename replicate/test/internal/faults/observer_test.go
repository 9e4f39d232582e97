//go:build linux

package faults

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

func TestObserverTakesEventsOutOfOrder(t *testing.T) {
	o := newObserver(filepath.Join(t.TempDir(), transcriptFile))
	defer o.transcript.Close()
	p := o.newProcess(app.Args{})
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	report := func(name string, at time.Time, kinds ...history.Kind) {
		for _, kind := range kinds {
			o.take(p, app.Output{Event: &history.Event{At: at, Kind: kind, Queue: app.DelayQueue, Name: name}})
		}
	}
	expectOpen := func(want string) {
		t.Helper()
		if got := o.firstOpen(now.Add(time.Second)); got != want {
			t.Fatalf("%q is open, want %q", got, want)
		}
	}

	report("early", now, history.Acks, history.Tried, history.Confirmed)
	report("slow call", now.Add(-time.Hour), history.Served)
	expectOpen("")

	report("late", now, history.Tried, history.Confirmed)
	expectOpen(app.DelayQueue + "/late")
	expectOpen(app.DelayQueue + "/late")
	report("late", now, history.Acks)
	expectOpen("")
}
