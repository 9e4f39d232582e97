package history

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// Goal: the checker names each broken invariant, and only that one. Method: small histories, each of which is bad in one way.

// parse reads an event for every two seconds: process, kind, queue/name, count, and optionally failures and text. Each process is a member
// with one subscription.
func parse(t *testing.T, text string) []Event {
	start := time.Unix(1000, 0)
	var events []Event
	for process := 1; process <= 3; process++ {
		events = append(events, Event{At: start, Process: process, Kind: Subscribes, Consumer: 1})
	}
	for i, line := range strings.Split(text, ";") {
		e := Event{At: start.Add(time.Duration(2*i+2) * time.Second), Consumer: 1}
		if n, err := fmt.Sscan(line, &e.Process, &e.Kind, &e.Name, &e.Count, &e.Failures, &e.Text); n < 4 {
			t.Fatalf("%q: %v", line, err)
		}
		if e.Kind == Log {
			e.Text = line
		}
		if queue, name, ok := strings.Cut(e.Name, "/"); ok {
			e.Queue = queue
			e.Name = name
		}
		e.Member = e.Process
		events = append(events, e)
	}
	return events
}

func TestEachInvariantIsChecked(t *testing.T) {
	round := func(text string) string {
		return "1 round r 0;1 " + strings.ReplaceAll(text, ";", ";1 ") + ";1 drained r 0"
	}
	const (
		published = "1 tried q/a 0;1 confirmed q/a 0;"
		acked     = "2 got q/a 1;2 acks q/a 1;2 done q/a 1"
		stillGood = ";1 tried q/b 0;2 got q/b 1;2 acks q/b 1;2 done q/b 1"
		dies      = "stored a/r1 0;came a/r1 1;nacked a/r1 1;came a/r1 2;nacked a/r1 2"
		twoKept   = "1 tried k/p.1 0;1 confirmed k/p.1 0;1 tried k/p.2 0;1 confirmed k/p.2 0;"
	)
	rules := Rules{DurableDeliveries: true, Queues: map[string]QueueRules{
		"q":    {DeadLetters: "d", MaxRetries: 1},
		"late": {Delay: time.Minute},
	}}
	for _, c := range []struct{ want, history string }{
		{"", published + acked},
		{"", published + "2 got q/a 1;2 acks q/a 1"},
		{"", "1 tried q/a 0;" + acked},
		{"", "1 tried q/a 0;1 refused q/a 0"},
		{"", published + "2 got q/a 1;2 ended - 0;3 got q/a 2 1;3 acks q/a 2"},
		{"", published + "2 got q/a 1;3 got q/a 2;3 acks q/a 2;2 unsubscribed q 0"},
		{"", published + "2 ended - 0;3 got q/a 2;3 acks q/a 2"},
		{"", published + "2 got q/a 1;2 fails q/a 1;3 got q/a 2;3 acks q/a 2" + stillGood},
		{"", published + "2 reconnects - 0;3 got q/a 2;3 acks q/a 2"},
		{"", published + "2 log - 0 0 this node has a quorum again, and its consumers go on;3 got q/a 2;3 acks q/a 2"},
		{"", published + "3 got d/a 1;3 acks d/a 1"},
		{"", twoKept + "1 found k/p.1 0;1 found k/p.2 0"},
		{"", twoKept + "1 found k/p.2 0;1 found k/p.1 1"},
		{"", round(dies + ";came dead/r1 1;unacked b 2;waiting b 3;balance b 0")},
		{"", "1 round r 0;1 stored a/r1 0;" + round("never a/r1 0")},
		{"", "1 bound k 1;2 asks k 0;1 binds k 0;1 bound k 0;2 routed k 1"},
		{"", "2 opens 7 0;1 promotes 7 0"},
		{"I1", published + "2 got q/a 1"},
		{"I1", "1 tried q/a 0;2 got q/a 1"},
		{"I1", published + "3 got d/a 1"},
		{"I1", twoKept + "1 found k/p.1 0"},
		{"I1", round("stored a/r1 0")},
		{"I2", acked},
		{"I2", "3 got d/a 1"},
		{"I2", round("came a/r1 1")},
		{"I3", "1 tried q/a 0;1 refused q/a 0;" + acked},
		{"I3", round("full a/r1 0;came a/r1 1")},
		{"I4", published + "2 got q/a 1;3 got q/a 2;3 acks q/a 2" + stillGood},
		{"I4", published + "3 got q/a 2;3 acks q/a 2"},
		{"I4", published + "2 log - 0 0 something else;3 got q/a 2;3 acks q/a 2"},
		{"I5", published + acked + ";2 ended - 0;3 got q/a 2"},
		{"I6", published + "2 got q/a 1;3 got q/a 2;3 acks q/a 2;3 done q/a 2;2 done q/a 1"},
		{"I7", published + "2 got q/a 1;2 ended - 0;3 got q/a 1;3 acks q/a 1"},
		{"I7", published + "2 got q/a 1;2 got q/a 2 1;2 got q/a 3 2;2 acks q/a 3"},
		{"I7", published + "2 got q/a 1 1;2 got q/a 2 0;2 acks q/a 2"},
		{"I7", round(dies + ";came a/r1 3;came dead/r1 1")},
		{"I8", twoKept + "1 found k/p.2 0;1 found k/p.1 0"},
		{"I8", round("stored a/r1 0;stored a/r2 0;came a/r2 1;came a/r1 1")},
		{"I9", round("stored a/r1 0;stored a/r2 1;came a/r1 1;came a/r2 1")},
		{"I10", published + acked + ";3 got d/a 1"},
		{"I10", round(dies)},
		{"I10", round(dies + ";came dead/r1 1;came dead/r1 1")},
		{"I10", "1 ran s 0;2 ran s 0;1 ran s 0"},
		{"I11", round("unacked b 3")},
		{"I12", "1 tried late/a 0;2 got late/a 1;2 acks late/a 1"},
		{"I12", round("never a/r1 0;came a/r1 1")},
		{"I13", published + "1 refused q/a 0;2 acks q/a 1"},
		{"I14", "1 tried k/a 0;1 found k/a 0;1 found k/a 0"},
		{"I14", round("stored a/r1 0;stored a/r1 0;came a/r1 1;came a/r1 1")},
		{"I15", round("waiting b 4")},
		{"I16", round("balance b -1")},
		{"I17", "1 state 3:64 7;2 state 3:64 7;2 state 3:128 8;3 state 3:64 8"},
		{"I18", "1 leads 3:5 1;2 leads 3:5 2"},
		{"I18", "1 rises session 5;2 rises session 4;1 rises session 3"},
		{"I18", "1 promotes 7 0;2 opens 7 0"},
		{"I19", "1 state 3:64 7;1 state 3:64 8"},
		{"I20", "1 binds k 0;1 bound k 0;2 asks k 0;2 routed k 1"},
		{"I22", "1 tried k/a 0 0 j/b;1 tried j/b 0 0 k/a;1 found k/a 0"},
		{"I22", round("stored a/r1 0;stored b/r1 0;came a/r1 1")},
		{"I23", round("came a/earlier1 1")},
		{"member", "1 wrong - 0"},
	} {
		found := Check(parse(t, c.history), rules).Wrong
		named := ""
		for _, line := range found {
			named += strings.Fields(line)[0]
		}
		if named != c.want {
			t.Errorf("%s\n\tfound %q, want %q", c.history, found, c.want)
		}
	}
}

func TestACrashOfASingleProcessMayRepeatADeliveryNumber(t *testing.T) {
	const first, second = "1 tried q/a 0;2 got q/a 1;", "3 got q/a 1;3 acks q/a 1"
	if wrong := Check(parse(t, first+"1 ended - 0;"+second), Rules{}).Wrong; len(wrong) > 0 {
		t.Errorf("with a crash: %q", wrong)
	}
	if wrong := Check(parse(t, first+second), Rules{}).Wrong; len(wrong) != 1 {
		t.Errorf("without a crash: %q", wrong)
	}
}

func TestAConsumerThatEndedBeforeADowntimeMayGetADeliveryAfterIt(t *testing.T) {
	const ended, returned, published = 4, 5, 6 // indexes of events
	wrongWithAnHourBefore := func(index int) []string {
		events := parse(t, "2 unsubscribed q 0;2 ended - 0;4 subscribes q 0;1 tried q/a 0;4 got q/a 2;4 acks q/a 2")
		events[returned].Member = events[ended].Member
		for i := index; i < len(events); i++ {
			events[i].At = events[i].At.Add(time.Hour)
		}
		return Check(events, Rules{DurableDeliveries: true}).Wrong
	}
	if wrong := wrongWithAnHourBefore(returned); len(wrong) > 0 {
		t.Errorf("right after the return of its member: %q", wrong)
	}
	if wrong := wrongWithAnHourBefore(published); len(wrong) != 1 {
		t.Errorf("an hour after the return of its member: %q", wrong)
	}
}
