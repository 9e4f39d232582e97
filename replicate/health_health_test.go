package replicate

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
)

// Goal: a node says truly whether it is ready and safe to stop, and names the states that endanger the cluster, without noise at a start.
// Method: the rules get made-up views of members and made-up times.

// madeUp returns the census of node 1 and its views of the others. Each letter is a member: up, catching up, joining, degraded, leaving,
// refused, held, an earlier release, gone, or isolated from all but node 1.
func madeUp(states string) (census, []peerView) {
	c, views := census{self: 1}, []peerView{}
	for i, state := range states {
		v := peerView{node: uint64(i + 1), contact: contactUp, hello: &hello{
			Space: spaceReport{Degraded: state == 'd'},
			Progress: progressReport{
				Votes: state != 'j', CaughtUp: state != 'c', Leaving: state == 'l', Reaches: []uint64{1, 2, 3, 4, 5},
			},
		}}
		switch state {
		case 'r':
			v.refusal = &refusal{Kind: problemStaleData}
		case 'h':
			v.refusal = &refusal{Kind: refusalHeld}
		case 'e':
			v.earlier = true
			v.hello = nil
		case 'g':
			v.contact = contactGone
		case 'i':
			v.hello.Progress.Reaches = []uint64{1}
		}
		c.members = append(c.members, standingOf(v, time.Time{}))
		views = append(views, v)
	}
	return c, views[1:]
}

// testWatch is a healthWatch with a clock of its own.
type testWatch struct {
	healthWatch
	now time.Time
	log bytes.Buffer
}

func newTestWatch() *testWatch {
	w := &testWatch{now: time.Unix(1, 0)}
	w.problems = newProblems(slog.New(slog.NewTextHandler(&w.log, nil)))
	w.grace = problemGrace
	return w
}

// holds lets the members be in these states for a time, and returns the problems at its end.
func (w *testWatch) holds(states string, d time.Duration, told ...toldProblem) string {
	c, views := madeUp(states)
	if len(told) > 0 {
		views[0].hello.Progress.Problems = told
	}
	for _, step := range []time.Duration{0, d} {
		w.now = w.now.Add(step)
		w.judge(c, views, w.now)
		w.listen(c, views, w.now)
	}
	return problemWords(w.problems.withHeard(1))
}

func TestHealthRules(t *testing.T) {
	for _, tc := range []struct{ states, notReady, notSafe, problems string }{
		{"u", "", "", ""},
		{"uu", "", "cluster of two", "at_risk:0"},
		{"ug", "reaches 1 of 2", "cluster of two", "no_majority:1 unreachable:2"},
		{"uuu", "", "", ""},
		{"uee", "", "", ""},
		{"uug", "", "node 3 is down", "at_risk:0 unreachable:3"},
		{"uuc", "", "node 3 is catching up", "at_risk:0"},
		{"uuj", "", "node 3 is joining", "at_risk:0"},
		{"uuh", "", "node 3 is joining", "at_risk:0"},
		{"uud", "", "node 3 is degraded", "at_risk:0"},
		{"uul", "", "node 3 is leaving", "at_risk:0"},
		{"uur", "", "node 3 is refused", "at_risk:0"},
		{"uui", "", "do not reach each other", ""},
		{"cuu", "has not caught up", "", "at_risk:0"},
		{"juu", "does not vote yet", "", "at_risk:0"},
		{"duu", "too full", "", "at_risk:0"},
		{"udg", "reaches 1 of 3", "only 0 of 3", "no_majority:1 unreachable:3"},
		{"ujr", "reaches 1 of 3", "only 0 of 3", "no_majority:1"},
		{"uuug", "", "only 2 of 4", "at_risk:0 unreachable:4"},
		{"uuuug", "", "", "unreachable:5"},
		{"uuucg", "", "only 2 of 5", "at_risk:0 unreachable:5"},
	} {
		c, _ := madeUp(tc.states)
		for _, pair := range [][2]string{{c.whyNotReady(), tc.notReady}, {c.whyNotSafe(), tc.notSafe}} {
			if got, want := pair[0], pair[1]; (got == "") != (want == "") || !strings.Contains(got, want) {
				t.Errorf("%s: the reason is %q, want %q", tc.states, got, want)
			}
		}
		if got := newTestWatch().holds(tc.states, startGrace); got != tc.problems {
			t.Errorf("%s: the problems are %q, want %q", tc.states, got, tc.problems)
		}
	}
}

func TestRemedyWithoutMajority(t *testing.T) {
	for states, want := range map[string]string{
		"ugg": "node 3 is down. Publishes and acks at this node wait. Start",
		"uhh": "wait. All members answer",
		"jug": "node 1, which does not vote itself, reaches 1 of 3",
		"ujg": "network; the other problems say why",
		"juu": "",
	} {
		w, got := newTestWatch(), ""
		w.holds(states, startGrace)
		for _, p := range w.problems.all() {
			if p.kind == problemNoMajority {
				got = p.text
			}
		}
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: the text is %q, want %q", states, got, want)
		}
	}
}

func TestHealthWithoutNoise(t *testing.T) {
	w := newTestWatch()
	for i, step := range []struct {
		states string
		lasts  time.Duration
		want   string
	}{
		{"jgg", 10 * time.Second, ""}, {"ccg", 5 * time.Second, ""}, {"uug", 5 * time.Second, ""}, {"uuc", 5 * time.Second, ""},
		{"uuu", time.Hour, ""}, {"ugg", time.Second, ""}, {"uuu", time.Second, ""},
		{"uug", problemGrace, "at_risk:0 unreachable:3"},
		{"cgg", time.Second, "at_risk:0 unreachable:3"},
		{"cgg", problemGrace, "no_majority:1 unreachable:2 unreachable:3"},
		{"ccc", time.Second, ""}, {"uuu", 0, ""},
	} {
		if i == 7 && w.log.Len() > 0 {
			t.Errorf("a normal start logs %s", &w.log)
		}
		if got := w.holds(step.states, step.lasts); got != step.want {
			t.Errorf("step %d: the problems are %q, want %q", i, got, step.want)
		}
	}
	if n := strings.Count(w.log.String(), "kind=at_risk"); n != 2 {
		t.Errorf("at_risk is logged %d times, want at its beginning and its end:\n%s", n, &w.log)
	}
}

func TestProblemsOfPeersAreBounded(t *testing.T) {
	w, hostile := newTestWatch(), "a\x1b[2J\n\u202e\xff"+strings.Repeat("é", 5000)
	told := []toldProblem{
		{Kind: "later_kind", Node: 99, Text: hostile}, {Kind: `a"b`, Node: 2}, {Kind: problemKind(strings.Repeat("a", 33)), Node: 2}, {Node: 2},
	}
	for i := range 100 {
		told = append(told, toldProblem{Kind: problemKind(strings.Repeat("z", 1+i%30)), Node: 2})
	}
	if got := w.holds("uuu", time.Second, told...); got != "" {
		t.Errorf("what a peer has only just reported shows: %s", got)
	}
	w.holds("uuu", problemGrace, told...)
	w.problems.raise(problemOtherCluster, 0, hostile)
	all := w.problems.withHeard(1)
	if len(all) != 1+maxToldProblems-3 || all[0].Kind != "later_kind" || all[0].Node != 0 || all[0].Reporter != 2 {
		t.Fatalf("the problems are %s", problemWords(all))
	}
	for _, p := range all[:2] {
		hidden := strings.ContainsFunc(p.Text, func(r rune) bool { return !unicode.IsPrint(r) })
		if hidden || len(p.Text) > maxProblemBytes || !strings.HasSuffix(p.Text, "é…") {
			t.Errorf("the text has %d bytes: %.40q", len(p.Text), p.Text)
		}
	}
	if !strings.Contains(w.log.String(), "kind=later_kind node=0 reporter=2") || len(w.problems.all()) != 1 {
		t.Errorf("it passes on %d problems, and logs %.300s", len(w.problems.all()), &w.log)
	}
	if got := w.holds("ugu", 0, told...); got != "other_cluster:0" {
		t.Errorf("the problems of a peer that is gone stay: %s", got)
	}
	same := toldProblem{Kind: problemOtherCluster}
	w.holds("uuu", time.Hour, same)
	w.problems.clear(problemOtherCluster, 0)
	if got := w.holds("uuu", time.Second, same); got != "" {
		t.Errorf("a problem returns because it ends a moment later at a peer: %s", got)
	}
}

// A hello that is too long would cut the node off. JSON makes six bytes of some characters.
func TestProblemsFitHello(t *testing.T) {
	all := slices.Repeat([]problem{{kind: problemOtherCluster, node: 2, text: strings.Repeat("<", maxProblemBytes)}}, 100)
	h := hello{Progress: progressReport{Problems: toTell(all)}}
	if n := len(h.encode()); n > helloMost/2 || len(h.Progress.Problems) == 0 {
		t.Errorf("%d problems make a hello of %d bytes", len(h.Progress.Problems), n)
	}
}

func TestVotersInOneZoneAreARisk(t *testing.T) {
	zoned := func(zones string, voters int) (c census) {
		for i, zone := range zones {
			c.members = append(c.members, standing{MemberStats: engine.MemberStats{Zone: string(zone)}, spare: i >= voters})
		}
		return c
	}
	require.Contains(t, zoned("aabc", 3).crowdedZone(), `zone "a"`)
	require.Empty(t, zoned("abca", 3).crowdedZone())
	require.Empty(t, zoned("aabb", 3).crowdedZone(), "two zones allow nothing better")
	require.Empty(t, zoned("aabbc", 5).crowdedZone())
}

// A replica that gets no entries has none to apply. Only what the others have stored shows that it is behind.
func TestDoubtWhenOthersHaveMore(t *testing.T) {
	t.Parallel()
	table, log := new(peers), emptyGroup{}
	h := newHealth(healthEnv{NodeID: 1, Cluster: newClusterMap(1, "", map[uint64]string{1: "", 2: ""}, table), Peers: table})
	check := catchUpCheck{h: h, verified: map[checkedGroup]uint64{log: 0}}
	table.update(2, func(v *peerView) {
		v.contact = contactUp
		v.hello = &hello{Progress: progressReport{Stored: 9}}
	})
	for round, want := range []uint64{0, 9} { // it has a round to get what the other has
		check.measure([]checkedGroup{log})
		if _, lag := h.progress.figures(); lag != want || len(check.verified) != 1-round {
			t.Errorf("round %d: the lag is %d, and %d groups are verified", round, lag, len(check.verified))
		}
	}
}

// emptyGroup is a replica of the metadata group that has neither stored nor applied anything.
type emptyGroup struct{ checkedGroup }

func (emptyGroup) id() uint64                         { return 1 }
func (emptyGroup) storedRange() (before, last uint64) { return 0, 0 }
func (emptyGroup) appliedIndex() uint64               { return 0 }
func (emptyGroup) isRestoring() bool                  { return false }
func (emptyGroup) leaderChanges() uint64              { return 0 }
