package history

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Goal: an excuse holds only for the process that it names. Method: in each history X is first that process, and then another.

// failsTwentyTimes gives a message to process 2 until it dies, and no program sees it.
func failsTwentyTimes() (history string) {
	for failures := range 20 {
		history += fmt.Sprintf("1 delivers loop/a %d %d 2;", failures+1, failures)
	}
	return history + "3 got d/a 1;3 acks d/a 1"
}

func TestEachExcuseHasAnOwner(t *testing.T) {
	const (
		prefetched = "1 tried q/a;1 delivers q/a 1 0 2;"
		skipped    = ";1 got q/a 2;1 acks q/a 2"
		looped     = "1 tried loop/a;1 delivers loop/a 1 0 2;"
		failed     = ";1 got loop/a 2 1;1 acks loop/a 2"
		acked      = looped + "2 got loop/a 1;2 acks loop/a 1;2 acked loop/a 1;"
		started    = "1 delivers q/a 1 0 4;4 starts q/a 1;"
		cut        = "X breaks 1;+0s;X breaks 2;+0s;X breaks 3;+6s;X mends 1;X mends 2;X mends 3"
		listens    = "2 listens q/y;1 sends y/s.1 0 0 plain;1 sent s.1;"
		twoSent    = "2 listens q/y;4 sends y/s.1 1 0 fast;+0s;4 sent s.1;X reconnects;4 sends y/s.2 1 0 fast;+0s;4 sent s.2;"
	)
	for _, c := range []struct {
		want         string
		broker       Role
		owner, other int
		history      string
	}{
		{"I4", Node, 2, 3, prefetched + "X ended" + skipped},
		{"I4", Node, 2, 3, prefetched + "X stops" + skipped},
		{"I4", Node, 2, 3, prefetched + "X unsubscribed q/-" + skipped},
		{"I4", Node, 2, 3, prefetched + cut + skipped},
		{"I4", Single, 2, 3, prefetched + "X reconnects" + skipped},
		{"I4", Single, 1, 3, "1 tried q/a;X ended" + skipped},
		{"I7", Single, 1, 3, prefetched + "2 got q/a 1;X ended;2 got q/a 1;2 acks q/a 1"},
		{"I34", Node, 4, 3, started + "X suspends;+6s;5 starts q/a 2;X resumes;+0s;4 loses q/a 1;+0s;4 ended"},
		{"I34", Single, 1, 3, started + "4 stops;X ended;X power-fails;5 starts q/a 1;4 loses q/a 1"},
		{"I36", Node, 4, 5, started + cut + ";4 loses q/a 1"},
		{"I36", Node, 4, 5, started + "4 completes q/a 1;X ended;5 starts q/a 2"},
		{"I36", Node, 2, 3, "X ended;1 disconnected 2 3000"},
		{"I36", Single, 1, 3, "X ended;+5s;4 cancelled"},
		{"I46", Node, 2, 3, looped + "X ended" + failed},
		{"I46", Node, 2, 3, looped + cut + failed},
		{"I46", Node, 2, 3, looped + "X suspends;+5s;X resumes" + failed},
		{"I46", Node, 2, 3, looped + "X closed - 0 0 error;X ended;+5s" + failed},
		{"I46", Node, 2, 3, "1 tried loop/a;X hindered;+5s;" + failsTwentyTimes()},
		{"I47", Node, 2, 3, acked + "X ended;1 got loop/a 2"},
		{"I47", Node, 2, 3, acked + "X hindered;+5s;1 got loop/a 2"},
		{"I52", Node, 1, 3, listens + "X ended;0 settled"},
		{"I52", Node, 2, 3, listens + "X ended;0 settled"},
		{"I53", Node, 1, 3, "4 connects 1;4 sends archive/s.1 1 0 fast;+0s;4 sent s.1;X ended;0 settled"},
		{"I54", Node, 4, 5, twoSent + "2 heard q/s.2 1;2 heard q/s.1 1;0 settled"},
		{"I55", Node, 2, 3, "2 listens q/y;" + cut + ";2 deaf q/-"},
		{"I55", Node, 3, 1, "2 listens q/y;X ended;2 deaf q/3 1"},
		{"I56", Node, 2, 3, "2 sends archive/s.1 0 0 fast;" + cut + ";2 sent s.1"},
	} {
		at := func(process int) string { return strings.ReplaceAll(c.history, "X", fmt.Sprint(process)) }
		requireFindings(t, "", c.broker, at(c.owner))
		found := named(Check(parse(t, c.broker, at(c.other)), testRules).Findings)
		assert.Contains(t, found+"I", c.want+"I", at(c.other))
	}
}

func TestWhatExcusesNothing(t *testing.T) {
	const looped, failed = "1 tried loop/a;1 delivers loop/a 1 0 2;", ";1 got loop/a 2 1;1 acks loop/a 2"
	const ninth = "1 tried q/a;1 delivers q/a 1 0 2;1 delivers q/a 9 0 2;2 got q/a 9;2 acks q/a 9"
	requireFindings(t, "I4", Node, "3 log - 0 0 quorum;"+ninth)
	requireFindings(t, "I4", Node, "2 unsubscribed other/-;+111s;"+ninth)
	requireFindings(t, "I46", Node, looped+"2 stops;2 closed;2 ended;+1m"+failed)
	requireFindings(t, "I46", Node, looped+"2 suspends;2 resumes"+failed)
	requireFindings(t, "I46", Node, looped+"2 ended;1 got loop/a 3 2;1 acks loop/a 3")
	// Nobody can take a node for dead while nobody has a quorum.
	outage := "1 closed;1 ended;3 closed;3 ended;2 closed;2 ended;+1m;6 runs - 1;+0s;7 runs - 3;6 leads;"
	requireFindings(t, "I46", Node, looped+outage+"8 runs - 2"+failed)
	requireFindings(t, "", Node, looped+outage+"+5s;8 runs - 2"+failed)
	const acked = looped + "2 got loop/a 1;2 acks loop/a 1;2 acked loop/a 1;"
	requireFindings(t, "I47", Node, acked+outage+"+5s;8 runs - 2;8 got loop/a 2")
	requireFindings(t, "I47", Node, acked+"+5s;0 revived - 3000;1 got loop/a 2")
	requireFindings(t, "", Node, acked+"0 revived - 3000;1 got loop/a 2")
	const moved, sends = "4 listens q/y;1 ended;4 deaf q/- 1;", "2 sends archive/s.1 0 0 fast;"
	requireFindings(t, "", Node, moved+sends+"+3s;2 sent s.1")
	requireFindings(t, "I56", Node, moved+sends+"+5s;2 sent s.1")
	requireFindings(t, "I56", Node, moved+"0 healed;"+sends+"+3s;2 sent s.1")
}

func TestWhoIsEntitled(t *testing.T) {
	const isolated = "1 breaks 2;+0s;1 breaks 3;"
	const twoMore, outvoted = "6 runs - 6;0 healed;7 runs - 7;0 healed;", "1 outvoted;6 outvoted;"
	const split = isolated + "+0s;1 breaks 7;+0s;6 breaks 2;+0s;6 breaks 3;+0s;6 breaks 7;+3s"
	for _, c := range []struct {
		broker  Role
		right   Right
		history string
		want    string // the processes that have had the right throughout
	}{
		{Node, Session, "1 ended;+1m", "2345"},
		{Node, Session, "1 ended;6 runs - 1;2 ended;+3s", ""},
		{Node, Session, "1 ended;6 runs - 1;0 healed;2 ended;+3s", "345"},
		{Node, Session, isolated + "1 mends 2;+0s;1 mends 3", "12345"},
		{Node, Session, isolated + "+3s", "23"},
		{Node, Session, "1 breaks 2;+1m", "12345"},
		{Node, Session, "6 runs - 6;0 healed;2 leads;1 breaks 6;+0s;1 breaks 3;+0s;2 breaks 3;+3s", "2"}, // the chain 1, 2, 6, 3
		{Node, Session, "1 hindered;+3s", ""},
		{Node, Session, "1 hindered;2 leads;+3s", "23"},
		{Node, Session, twoMore + split, ""},
		{Node, Session, twoMore + outvoted + split, "23"},
		{Node, Session, twoMore + outvoted + split + ";7 ended;+3s", ""},
		{Node, Session, twoMore + outvoted + "1 ended;6 ended;+3s", "2345"},
		{Node, Connections, "1 ended", "23"},
		{Node, Connections, "1 breaks 2", ""},
		{Node, Service, isolated + "+1s", "23"},
		{Single, Session, "1 ended;+4500ms;6 runs - 1", "2345"},
		{Single, Session, "1 ended;+3s;6 runs - 1;+1s;6 hindered;+1s;6 freed", ""},
		{Single, Session, "1 ended;1 power-fails;+0s;6 runs - 1", ""},
	} {
		h := newRecord(parse(t, c.broker, c.history+";0 log"), Rules{})
		got := ""
		for process := 1; process <= 5; process++ {
			if h.timeline.Entitled(process, c.right, "q", h.events[0].At, h.events[len(h.events)-1].At) {
				got += fmt.Sprint(process)
			}
		}
		assert.Equal(t, c.want, got, c.history)
	}
}

func TestRelaysMakeOneHop(t *testing.T) {
	apart := func(distances ...int) Network[int] {
		return Network[int]{Nodes: []int{0, 1, 2, 3, 4}, Defect: func(a, b int) Defect {
			return map[bool]Defect{true: Silent}[strings.Contains(fmt.Sprint(distances), fmt.Sprint(max(a-b, b-a)))]
		}}
	}
	ring, chain := apart(2, 3), apart(2, 3, 4)
	require.True(t, ring.Whole())
	require.Equal(t, []int{1}, ring.Relays(0, 2))
	require.False(t, ring.without(1).Whole())
	require.False(t, chain.Whole())
	require.True(t, chain.reaches(2, chain.Nodes...))
}

func TestOnlyTheQueueOfASuspectWaits(t *testing.T) {
	const lostOnce = "1 delivers q/a 1 0 2;2 ended;1 delivers q/a 2 1 3;"
	delay := func(history, queue string) time.Duration {
		return SuspectsDelay(parse(t, Node, history), testRules, queue)
	}
	require.Equal(t, 90*time.Second+100*time.Millisecond, delay(lostOnce+"3 ended", "q"))
	require.Zero(t, delay(lostOnce+"3 ended", "loop"))
	require.Zero(t, delay(lostOnce+"4 ended", "q"))
	require.Zero(t, delay(lostOnce+"3 acks q/a 2;+11s;3 ended", "q"))
}
