package health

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
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: a node says truly whether it is ready and safe to stop, and names the states that endanger the cluster, without noise at a start.
// Method: the rules get made-up views of members and made-up times.

// madeUp returns the census of node 1 and its views of the others. Each letter is a member: up, catching up, joining, degraded, leaving,
// refused, held, gone, or isolated from all but node 1.
func madeUp(states string) (census, []peers.View) {
	c, views := census{self: 1}, []peers.View{}
	for i, state := range states {
		v := peers.View{Node: uint64(i + 1), Contact: peers.Up, Hello: &peers.Hello{
			Space: peers.SpaceReport{Degraded: state == 'd'},
			Progress: peers.ProgressReport{
				Votes: state != 'j', CaughtUp: state != 'c', Leaving: state == 'l', Reaches: []uint64{1, 2, 3, 4, 5},
			},
		}}
		switch state {
		case 'r':
			v.Refusal = &peers.Refusal{Kind: problems.StaleData}
		case 'h':
			v.Refusal = &peers.Refusal{Kind: peers.Held}
		case 'g':
			v.Contact = peers.Gone
		case 'i':
			v.Hello.Progress.Reaches = []uint64{1}
		}
		c.members = append(c.members, memberOf(v, time.Time{}))
		views = append(views, v)
	}
	return c, views[1:]
}

// testWatch is a problemWatch with a clock of its own.
type testWatch struct {
	problemWatch
	now time.Time
	log bytes.Buffer
}

func newTestWatch() *testWatch {
	w := &testWatch{now: time.Unix(1, 0)}
	w.problems = problems.NewList(slog.New(slog.NewTextHandler(&w.log, nil)))
	w.grace = problemGrace
	return w
}

// holds lets the members be in these states for a time, and returns the problems at its end.
func (w *testWatch) holds(states string, d time.Duration, told ...peers.ReportedProblem) string {
	c, views := madeUp(states)
	if len(told) > 0 {
		views[0].Hello.Progress.Problems = told
	}
	for _, step := range []time.Duration{0, d} {
		w.now = w.now.Add(step)
		w.raiseOwn(c, views, w.now)
		w.adoptReported(c, views, w.now)
	}
	return testkit.ProblemWords(w.problems.WithReported(1))
}

func TestHealthRules(t *testing.T) {
	for _, tc := range []struct{ states, notReady, notSafe, problems string }{
		{"u", "", "", ""},
		{"uu", "", "cluster of two", "at_risk:0"},
		{"ug", "reaches 1 of 2", "cluster of two", "no_majority:1 unreachable:2"},
		{"uuu", "", "", ""},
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
		if got := newTestWatch().holds(tc.states, timing.StartGrace); got != tc.problems {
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
		w.holds(states, timing.StartGrace)
		for _, p := range w.problems.All() {
			if p.Kind == problems.NoMajority {
				got = p.Text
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
	told := []peers.ReportedProblem{
		{Kind: "later_kind", Node: 99, Text: hostile}, {Kind: `a"b`, Node: 2}, {Kind: problems.Kind(strings.Repeat("a", 33)), Node: 2},
		{Node: 2},
	}
	for i := range 100 {
		told = append(told, peers.ReportedProblem{Kind: problems.Kind(strings.Repeat("z", 1+i%30)), Node: 2})
	}
	if got := w.holds("uuu", time.Second, told...); got != "" {
		t.Errorf("what a peer has only just reported shows: %s", got)
	}
	w.holds("uuu", problemGrace, told...)
	w.problems.Raise(problems.OtherCluster, 0, hostile)
	all := w.problems.WithReported(1)
	if len(all) != 1+maxReportedProblems-3 || all[0].Kind != "later_kind" || all[0].Node != 0 || all[0].Reporter != 2 {
		t.Fatalf("the problems are %s", testkit.ProblemWords(all))
	}
	for _, p := range all[:2] {
		hidden := strings.ContainsFunc(p.Text, func(r rune) bool { return !unicode.IsPrint(r) })
		if hidden || len(p.Text) > problems.MaxTextBytes || !strings.HasSuffix(p.Text, "é…") {
			t.Errorf("the text has %d bytes: %.40q", len(p.Text), p.Text)
		}
	}
	if !strings.Contains(w.log.String(), "kind=later_kind node=0 reporter=2") || len(w.problems.All()) != 1 {
		t.Errorf("it passes on %d problems, and logs %.300s", len(w.problems.All()), &w.log)
	}
	if got := w.holds("ugu", 0, told...); got != "other_cluster:0" {
		t.Errorf("the problems of a peer that is gone stay: %s", got)
	}
	same := peers.ReportedProblem{Kind: problems.OtherCluster}
	w.holds("uuu", time.Hour, same)
	w.problems.Clear(problems.OtherCluster, 0)
	if got := w.holds("uuu", time.Second, same); got != "" {
		t.Errorf("a problem returns because it ends a moment later at a peer: %s", got)
	}
}

// A hello that is too long would cut the node off. JSON makes six bytes of some characters.
func TestProblemsFitHello(t *testing.T) {
	all := slices.Repeat([]problems.Problem{{Kind: problems.OtherCluster, Node: 2, Text: strings.Repeat("<", problems.MaxTextBytes)}}, 100)
	h := peers.Hello{Progress: peers.ProgressReport{Problems: toReport(all)}}
	if n := len(h.Encode()); n > peers.MaxHelloBytes/2 || len(h.Progress.Problems) == 0 {
		t.Errorf("%d problems make a hello of %d bytes", len(h.Progress.Problems), n)
	}
}

func TestVotersInOneZoneAreARisk(t *testing.T) {
	zoned := func(zones string, voters int) (c census) {
		for i, zone := range zones {
			c.members = append(c.members, Member{MemberStats: engine.MemberStats{Zone: string(zone)}, spare: i >= voters})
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
	table, log := new(peers.Table), emptyGroup{}
	h := New(Env{NodeID: 1, Cluster: clustermap.New(1, "", map[uint64]string{1: "", 2: ""}, table), Peers: table})
	check := catchUpCheck{h: h, verified: map[Group]uint64{log: 0}}
	table.Update(2, func(v *peers.View) {
		v.Contact = peers.Up
		v.Hello = &peers.Hello{Progress: peers.ProgressReport{Stored: 9}}
	})
	for round, want := range []uint64{0, 9} { // it has a round to get what the other has
		check.measure([]Group{log})
		if _, lag := h.progress.storedAndLag(); lag != want || len(check.verified) != 1-round {
			t.Errorf("round %d: the lag is %d, and %d groups are verified", round, lag, len(check.verified))
		}
	}
}

// emptyGroup is a replica of the metadata group that has neither stored nor applied anything.
type emptyGroup struct{ Group }

func (emptyGroup) ID() uint64                         { return 1 }
func (emptyGroup) StoredRange() (before, last uint64) { return 0, 0 }
func (emptyGroup) AppliedIndex() uint64               { return 0 }
func (emptyGroup) IsRestoring() bool                  { return false }
func (emptyGroup) LeaderChanges() uint64              { return 0 }
