package history

import (
	"cmp"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Goal: the checker names each broken invariant, and only that one. Method: small histories, each of which is bad in one way.

// parse reads a history with an event for every two seconds, and completes it. An event is a process, a kind, queue/name, a count, and
// optionally failures and a text. "+30s" lets more time pass. Each process is a member with one consumer for each queue.
//
// Processes 1 to 3 are the brokers, of which the first leads, and 4 and 5 are clients. "breaks 2" cuts the route to process 2, "mends 2"
// repairs it, and "delivers q/a 1 0 2" gives the message to the consumer of process 2.
func parse(t *testing.T, broker Role, text string) (events []Event) {
	at := time.Unix(1000, 0)
	members := map[int]int{}
	add := func(e Event) {
		e.At = at
		e.Member = cmp.Or(members[e.Process], e.Process)
		e.IP = machine(strconv.Itoa(e.Member))
		events = append(events, e)
	}
	for i, role := range []Role{broker, broker, broker, Client, Client} {
		if role == Single && i > 0 {
			role = Client
		}
		add(Event{Process: i + 1, Kind: Runs, Text: string(role)})
		add(Event{Process: i + 1, Kind: Attaches, Queue: "q", Call: strconv.Itoa(i + 1)})
		add(Event{Process: i + 1, Kind: Attaches, Queue: "loop", Call: strconv.Itoa(i + 1)})
	}
	add(Event{Process: 1, Kind: Leads, Group: metadataGroup})
	add(Event{Kind: Healed})
	for line := range strings.SplitSeq(strings.TrimSuffix(text, ";"), ";") {
		if d, err := time.ParseDuration(line); err == nil {
			at = at.Add(d - 2*time.Second)
			continue
		}
		at = at.Add(2 * time.Second)
		e := Event{Consumer: 1, Group: metadataGroup}
		n, err := fmt.Sscan(line, &e.Process, &e.Kind, &e.Name, &e.Count, &e.Failures, &e.Text)
		require.GreaterOrEqual(t, n, 2, "%q: %v", line, err)
		if queue, name, ok := strings.Cut(e.Name, "/"); ok {
			e.Queue = queue
			e.Name = name
		}
		e.To = machine(e.Name)
		e.Call = map[Kind]string{Delivers: e.Text}[e.Kind]
		e.Quick = e.Text == string(Fast)
		if e.Queue == "loop" {
			e.Consumer = 0
		}
		switch e.Kind {
		case Breaks:
			e.Text = string(Silent)
		case "mends":
			e.Kind = Breaks
		case Runs: // the next process of the member with the number Count
			members[e.Process] = e.Count
			e.Text = string(broker)
		}
		add(e)
	}
	at = at.Add(2 * time.Second)
	add(Event{Kind: Emptied})
	return events
}

func machine(number string) netip.Addr {
	ip, _ := netip.ParseAddr("10.0.0." + number) // most names are no number
	return ip
}

var testRules = Rules{Queues: map[string]QueueRules{
	"q":    {DeadLetters: "d", MaxRetries: 1, Backoff: true},
	"loop": {DeadLetters: "d", MaxRetries: 19, Faultless: true},
	"late": {Delay: time.Minute},
}}

// named returns the invariants of some findings, or their classes if they have none.
func named(findings []Finding) (names string) {
	for _, f := range findings {
		if f.Invariant == 0 {
			names += f.Class.String()
		} else {
			names += fmt.Sprint("I", f.Invariant)
		}
	}
	return names
}

func requireFindings(t *testing.T, want string, broker Role, history string) {
	t.Helper()
	result := Check(parse(t, broker, history), testRules)
	assert.Equal(t, want, named(result.Findings), "%s\n%s", history, result.Summary())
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
	for _, c := range []struct{ want, history string }{
		{"", published + acked},
		{"", published + "2 got q/a 1;2 acks q/a 1"},
		{"", "1 tried q/a 0;" + acked},
		{"", "1 tried q/a 0;1 refused q/a 0"},
		{"", published + "2 got q/a 1;2 ended - 0;3 got q/a 2 1;3 acks q/a 2"},
		{"", published + "2 got q/a 1;3 got q/a 2;3 acks q/a 2;2 unsubscribed q 0"},
		{"", published + "2 got q/a 1;2 fails q/a 1;3 got q/a 2;3 acks q/a 2" + stillGood},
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
		{"safety", "1 wrong"},
		{"I47", "1 tried loop/a;2 got loop/a 1;2 acks loop/a 1;2 acked loop/a 1;3 got loop/a 2"},
	} {
		requireFindings(t, c.want, Node, c.history)
	}
}

func TestARunThatHasEndedEarlyIsJudged(t *testing.T) {
	events := parse(t, Node, "1 tried q/a;1 confirmed q/a;2 got q/b 1;0 hangs")
	require.Equal(t, "I1I2service", named(Check(events, testRules).Findings))
	require.Equal(t, "I2service", named(Check(events[:len(events)-1], testRules).Findings), "a message that waits is not lost")
}

func TestClassesOfFindings(t *testing.T) {
	const starved = "3 stalls - 3000;"
	for _, c := range []struct{ history, virtual, real string }{
		{"2 cancelled", "I36", "latency"},
		{"0 late", "service", "latency"},
		{"0 hangs", "service", "service"},
		{"0 missed", "harness", "harness"},
		{starved + "0 hangs", "harnessharness", "harnessharness"},
		{starved + "0 wrong", "safetyharness", "safetyharness"},
		{"3 suspends;+0s;" + starved + "3 resumes", "", ""},
	} {
		requireFindings(t, c.virtual, Node, c.history)
		classes := ""
		for _, f := range Check(parse(t, Node, c.history), Rules{RealTime: true}).Findings {
			classes += f.Class.String()
		}
		assert.Equal(t, c.real, classes, c.history)
	}
	require.Equal(t, "harness", named(Check(parse(t, Node, "1 log"), Rules{Expected: []Kind{Found}}).Findings))
}
