package replicate

// Goal: a node says truly whether it is ready and safe to stop, and names the states that endanger the cluster, without noise at a start.
// Method: the rules get made-up views of members and made-up times; then three nodes are stopped and started.

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
)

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

func problemWords(all []engine.Problem) string {
	var words []string
	for _, p := range all {
		words = append(words, fmt.Sprintf("%s:%d", p.Kind, p.Node))
	}
	return strings.Join(words, " ")
}

// testWatch is a healthWatch with a clock of its own.
type testWatch struct {
	healthWatch
	now time.Time
	log bytes.Buffer
}

func newTestWatch() *testWatch {
	w := &testWatch{now: time.Unix(1, 0)}
	w.problems = &problems{log: slog.New(slog.NewTextHandler(&w.log, nil))}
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
	told := []toldProblem{{"later_kind", 99, hostile}, {`a"b`, 2, ""}, {problemKind(strings.Repeat("a", 33)), 2, ""}, {"", 2, ""}}
	for i := range 100 {
		told = append(told, toldProblem{problemKind(strings.Repeat("z", 1+i%30)), 2, ""})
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
	same := toldProblem{problemOtherCluster, 0, ""}
	w.holds("uuu", time.Hour, same)
	w.problems.clear(problemOtherCluster, 0)
	if got := w.holds("uuu", time.Second, same); got != "" {
		t.Errorf("a problem returns because it ends a moment later at a peer: %s", got)
	}
}

// A hello that is too long would cut the node off. JSON makes six bytes of some characters.
func TestProblemsFitHello(t *testing.T) {
	all := slices.Repeat([]problem{{problemOtherCluster, 2, strings.Repeat("<", maxProblemBytes)}}, 100)
	h := hello{Progress: progressReport{Problems: toTell(all)}}
	if n := len(h.encode()); n > helloMost/2 || len(h.Progress.Problems) == 0 {
		t.Errorf("%d problems make a hello of %d bytes", len(h.Progress.Problems), n)
	}
}

func TestProblemKindsAreListed(t *testing.T) {
	for _, kind := range []problemKind{
		problemUnreachable, problemCertificate, problemOtherCluster, problemOtherMembers, problemDuplicateNode, problemRejoining,
		problemStaleData, problemDiskFull, problemOldRelease, problemAtRisk, problemNoMajority,
	} {
		if !slices.Contains(engine.ProblemKinds(), string(kind)) || !kind.wellFormed() {
			t.Errorf("%s would have no alert", kind)
		}
	}
}

func TestHealthOfNodes(t *testing.T) { simulate(t, testHealthOfNodes) }

func testHealthOfNodes(t *testing.T) {
	b := startBrokers(t)
	sees := func(i int, problems string) {
		t.Helper()
		until(t, problems, func() bool { return problemWords(b.at(i).Stats().Cluster.Problems) == problems })
	}
	well := func() {
		t.Helper()
		for i := range b.all {
			until(t, "all is well", func() bool { return b.at(i).Health() == bourse.Health{Live: true, Ready: true, SafeToStop: true} })
			sees(i, "")
		}
	}
	well()
	b.nodes[1].transport.problems.raise(problemCertificate, 2, "only node 2 knows")
	sees(0, "certificate:2")
	b.nodes[1].transport.problems.clear(problemCertificate, 2)

	b.close(t, 2)
	sees(0, "at_risk:0 unreachable:3")
	until(t, "its lease is over", func() bool { return len(b.at(0).Stats().Cluster.Nodes) == 2 })
	if m := b.at(0).Stats().Cluster.Members; len(m) != 3 || m[2].State != engine.MemberDown || m[2].LastContact <= 0 ||
		m[2].Address != b.cfgs[2].RaftAddress || len(m[0].Features) == 0 || strings.Contains(fmt.Sprint(m[0].Features), requiredMark) {
		t.Errorf("the members are %+v", m)
	}
	until(t, "it is ready", func() bool { return b.at(0).Health().Ready })
	if err := b.at(0).Declare(ctxOf(t), bourse.Queue{Name: "missed"}); err != nil {
		t.Fatal(err)
	}

	// Node 3 returns, and catches up in the metadata group only.
	b.nodes[2] = nil
	if err := b.start(); err != nil {
		t.Fatal(err)
	}
	missed, _ := b.at(0).QueueStats("missed")
	held := &heldOpens{realNode: b.nodes[2], shard: missed.Shard, release: make(chan struct{})}
	var opening sync.WaitGroup
	opening.Go(func() { // NewBroker waits for the group if it hears of it early enough
		broker, err := bourse.NewBroker(ctxOf(t), bourse.Options{Engine: held})
		if err != nil {
			t.Error(err)
		}
		b.all[2] = broker
	})
	release := sync.OnceFunc(func() { close(held.release); opening.Wait() })
	defer release()
	until(t, "it misses the group", func() bool { return strings.Contains(held.Report().NotReady, "not opened 1 of its Raft groups") })
	until(t, "node 1 knows", func() bool { return strings.Contains(b.at(0).Health().WhyNotSafe, "node 3 is catching up") })
	until(t, "node 3 may stop", func() bool { return held.Report().NotSafeToStop == "" })
	release()
	well()

	together(2, func(i int) { b.close(t, i+1) })
	sees(0, "no_majority:1 unreachable:2 unreachable:3")
	if h := b.at(0).Health(); !h.Live || h.Ready || h.SafeToStop || !strings.Contains(h.WhyNotReady, "reaches 1 of 3") {
		t.Errorf("alone: %+v", h)
	}
}

// realNode can be embedded without hiding the method Node.
type realNode = Node

// heldOpens is a node that does not open one group until release is closed.
type heldOpens struct {
	*realNode
	shard   uint64
	release chan struct{}
}

func (h *heldOpens) Open(ctx context.Context, shard uint64, m bourse.Machine) (bourse.Log, error) {
	if shard == h.shard {
		<-h.release
	}
	return h.realNode.Open(ctx, shard, m)
}

// A replica that applies nothing any more has not caught up, although it answers and votes.
func TestStuckReplicaIsNotReady(t *testing.T) { simulate(t, testStuckReplicaIsNotReady) }

func testStuckReplicaIsNotReady(t *testing.T) {
	b, ctx := startBrokers(t), ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	q, _ := b.at(0).QueueStats("q")
	b.gather(1, q.Shard)
	until(t, "all have caught up", func() bool { return b.at(0).Health().SafeToStop && len(b.nodes[2].openLogs()) == int(q.Shard) })
	until(t, "node 3 knows the leader", func() bool { return b.nodes[2].Leader(q.Shard) == 1 })
	for range 2 { // so that a whole round has passed since, and left no other doubt
		since := time.Now()
		until(t, "a round ends", func() bool { ok, _ := b.nodes[2].health.progress.caughtUp(since, 0); return ok })
	}
	stuck := b.nodes[2].openLogs()[q.Shard-1].replica
	stuck.run.Lock()
	release := sync.OnceFunc(stuck.run.Unlock)
	defer release()
	for range 2 * mostLag {
		if _, err := b.at(0).Enqueue(ctx, "q", bourse.Message{}); err != nil {
			t.Fatal(err)
		}
	}
	until(t, "node 3 is not ready", func() bool { return strings.Contains(b.at(2).Health().WhyNotReady, "it is behind in") })
	until(t, "node 1 knows", func() bool {
		m := b.at(0).Stats().Cluster.Members[2]
		return m.State == engine.MemberCatchingUp && m.Lag > mostLag && !b.at(0).Health().SafeToStop
	})
	release()
	until(t, "it has caught up", func() bool { return b.at(2).Health().Ready && b.at(0).Health().SafeToStop })
}

func TestHealthOfOneMember(t *testing.T) { simulate(t, testHealthOfOneMember) }

func testHealthOfOneMember(t *testing.T) {
	b := newClusterOf(t, 1).startBrokers(t, func(*Node) {}).at(0)
	until(t, "all is well", func() bool { return b.Health() == bourse.Health{Live: true, Ready: true, SafeToStop: true} })
	if s := b.Stats().Cluster; len(s.Members) != 1 || s.Members[0].State != engine.MemberUp || len(s.Problems) > 0 {
		t.Errorf("the cluster is %+v", s)
	}
}

// A replica that gets no entries has none to apply. Only what the others have stored shows that it is behind.
func TestDoubtWhenOthersHaveMore(t *testing.T) {
	t.Parallel()
	n := &Node{cfg: Config{NodeID: 1, Members: map[uint64]string{1: "", 2: ""}}, transport: &transport{}}
	log := &shardLog{replica: &replica{}}
	check := catchUpCheck{n: n, verified: map[*shardLog]uint64{log: 0}}
	n.transport.peers.update(2, func(v *peerView) {
		v.contact = contactUp
		v.hello = &hello{Progress: progressReport{Stored: 9}}
	})
	for round, want := range []uint64{0, 9} { // it has a round to get what the other has
		check.measure([]*shardLog{log})
		if _, lag := n.health.progress.figures(); lag != want || len(check.verified) != 1-round {
			t.Errorf("round %d: the lag is %d, and %d groups are verified", round, lag, len(check.verified))
		}
	}
}
