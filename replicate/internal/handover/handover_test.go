package handover

import (
	"slices"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: one node takes the right steps in a handover, and never pauses its log for long. Method: the test plays the log and the other two
// nodes. Package group tests three nodes together.

var timeouts = timing.Timeouts{RTT: time.Second}

// fakeLog is the log of node 1 in a group of three.
type fakeLog struct {
	*Handover
	status Status
	now    time.Time

	proposed    []raftentry.Note
	transfers   []uint64
	transferErr error
	lag         uint64
	nonVoting   bool
	serves      bool
}

func newFakeLog() *fakeLog {
	l := &fakeLog{status: Status{Term: 5, HasLeader: true, Begun: true}, now: time.Unix(1, 0)}
	l.Handover = New(1, timeouts, l)
	return l
}

func (l *fakeLog) ProposeNote(n raftentry.Note) bool {
	l.proposed = append(l.proposed, n)
	return true
}

func (l *fakeLog) TransferTo(node uint64) error {
	l.transfers = append(l.transfers, node)
	return l.transferErr
}

func (l *fakeLog) AppliedIndex() uint64  { return 0 }
func (l *fakeLog) Lag() uint64           { return l.lag }
func (l *fakeLog) MayLead(bool) bool     { return !l.nonVoting }
func (l *fakeLog) Serves() bool          { return l.serves }
func (l *fakeLog) ReplicaCount() int     { return 3 }
func (l *fakeLog) OtherVoters() []uint64 { return []uint64{2, 3} }

// apply steps the handover with notes from the log, and reports whether batches are held back.
func (l *fakeLog) apply(notes ...raftentry.Note) bool { return l.Step(l.status, notes, l.now) }

// offer is the leader's call for node 1.
var offer = raftentry.Note{Verb: raftentry.NoteOffer, Term: 5, Call: 77, Node: 1}

func answer(verb byte, node uint64) raftentry.Note {
	return raftentry.Note{Verb: verb, Term: 5, Call: 77, Node: node}
}

func TestAnswerToACall(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*fakeLog)
		want    byte
	}{
		"follower":   {func(*fakeLog) {}, raftentry.NoteWilling},
		"leader":     {func(l *fakeLog) { l.status.Leads = true }, raftentry.NoteUnwilling},
		"leaving":    {func(l *fakeLog) { l.status.Leaving = true }, raftentry.NoteUnwilling},
		"closing":    {func(l *fakeLog) { l.status.Closing = true }, raftentry.NoteUnwilling},
		"non-voting": {func(l *fakeLog) { l.nonVoting = true }, raftentry.NoteUnwilling},
	} {
		l := newFakeLog()
		c.prepare(l)
		heldFirst := l.apply(offer)
		heldAgain := l.apply(offer)
		held := heldFirst && heldAgain
		if !held || !slices.Equal(l.proposed, []raftentry.Note{answer(c.want, 1)}) {
			t.Errorf("%s: held: %v, proposed %+v", name, held, l.proposed)
		}
	}
}

func TestSuccessorWaitsForAQuietLog(t *testing.T) {
	all := []raftentry.Note{offer, answer(raftentry.NoteWilling, 1), answer(raftentry.NoteUnwilling, 2), answer(raftentry.NoteWilling, 3)}
	for name, c := range map[string]struct {
		notes       []raftentry.Note
		lag         uint64
		atOnce, end int // transfers at once, and after the log has been quiet
	}{
		"all have answered":      {all, 0, 1, 1},
		"one answer is missing":  {all[:3], 0, 0, 1},
		"own answer is missing":  {all[:1], 0, 0, 0},
		"entries are to be done": {all, 1, 0, 0},
	} {
		l := newFakeLog()
		l.lag = c.lag
		l.apply(c.notes...)
		atOnce := len(l.transfers)
		l.now = l.now.Add(quietRTT * timeouts.RTT)
		l.apply()
		if atOnce != c.atOnce || len(l.transfers) != c.end {
			t.Errorf("%s: %d transfers at once and %d in the end, want %d and %d", name, atOnce, len(l.transfers), c.atOnce, c.end)
		}
	}
}

func TestPauseEnds(t *testing.T) {
	const no = raftentry.NoteUnwilling
	for name, end := range map[string]func(*fakeLog){
		"new leader": func(l *fakeLog) { l.status.Term++ },
		"timeout":    func(l *fakeLog) { l.now = l.now.Add(timeouts.Election()) },
		"all refuse": func(l *fakeLog) { l.apply(answer(no, 1), answer(no, 2), answer(no, 3)) },
	} {
		l := newFakeLog()
		l.apply(offer)
		end(l)
		if l.apply() || l.apply(offer) {
			t.Errorf("%s: batches are still held back, or a repeat of the call holds them again", name)
		}
	}
}

func TestClosingLeaderTriesEachVoterAndGivesUp(t *testing.T) {
	l := newFakeLog()
	l.status.Leads = true
	for range 2*timing.ElectionRTT + 1 {
		if !l.DelaysClose(l.status, l.now) {
			t.Fatalf("it gave up early, after the transfers %v", l.transfers)
		}
		l.now = l.now.Add(timeouts.RTT)
	}
	if l.DelaysClose(l.status, l.now) || !slices.Equal(l.transfers, []uint64{2, 3, 2, 3}) {
		t.Errorf("it still waits, or has asked for the wrong transfers: %v", l.transfers)
	}

	l = newFakeLog()
	l.status.Leads = true
	l.transferErr = dragonboat.ErrClosed
	if l.DelaysClose(l.status, l.now) {
		t.Error("it waits although Dragonboat is closed")
	}
}

// A log whose replica has moved away no longer calls Step, and may never hear of a leader again.
func TestAnOpenCallDelaysACloseOnlyUntilItsTimeout(t *testing.T) {
	l := newFakeLog()
	l.status.Leads = true
	l.status.Leaving = true
	l.apply()
	l.apply(l.proposed[0])
	l.status = Status{Closing: true}
	if !l.DelaysClose(l.status, l.now) {
		t.Error("the successor may need the vote of this node")
	}
	if l.DelaysClose(l.status, l.now.Add(max(timeouts.Election(), timeouts.Transfer()))) {
		t.Error("Close waits for ever")
	}
}

func TestOnlyALeaderThatServesSaysSo(t *testing.T) {
	for _, serves := range []bool{false, true} {
		l := newFakeLog()
		l.status.Leads = true
		l.serves = serves
		l.apply(offer)
		require.Equal(t, serves, l.proposed[0] == answer(raftentry.NoteServing, 1))
	}
}

func TestWhichHandoverIsSmooth(t *testing.T) {
	serving := []raftentry.Note{answer(raftentry.NoteServing, 2)}
	for name, c := range map[string]struct {
		notes  []raftentry.Note
		lag    uint64
		term   uint64
		smooth bool
	}{
		"from a leader that serves":     {notes: serving, term: 6, smooth: true},
		"from another leader":           {term: 6},
		"after a failed attempt":        {notes: serving, term: 7},
		"elected before it has applied": {notes: serving, lag: 1, term: 6},
	} {
		l := newFakeLog()
		l.lag = c.lag
		l.apply(offer)
		l.apply(c.notes...)
		l.apply(answer(raftentry.NoteWilling, 1), answer(raftentry.NoteUnwilling, 2), answer(raftentry.NoteWilling, 3))
		require.Equal(t, c.smooth, l.SmoothUntil(c.term).After(l.now), name)
		require.False(t, l.SmoothUntil(c.term).After(l.now.Add(timeouts.Transfer())), name)
	}
}
