package offsite

// Goal: a start restores only what loses no confirmed record, and continues only its own chain. Method: one row for each way in which a
// directory and the last link can differ.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
)

func TestDecide(t *testing.T) {
	type state struct {
		logcopy.Survey
		note note
		head *link
	}
	empty := func(s *state) { *s = state{head: s.head} }
	otherRun := func(s *state) { s.head.Run = 2 }
	rolledBack := func(s *state) { s.End.Next = 99 }
	waited := func(s *state) { s.note.Waited = true }
	flagged := func(f flags) func(*state) { return func(s *state) { s.head.Flags = f } }
	type changes = []func(*state)
	for name, c := range map[string]struct {
		changes changes
		want    action
		remedy  string
	}{
		"the same run":            {nil, continueChain, ""},
		"an empty bucket":         {changes{func(s *state) { s.head = nil }}, beginChain, ""},
		"a run whose answer lost": {changes{otherRun, func(s *state) { s.note.addRun(2) }}, continueChain, ""},
		"restored the last link":  {changes{otherRun, func(s *state) { s.note.Restored = s.head.hash }}, continueChain, ""},
		"repaired and shorter":    {changes{rolledBack, func(s *state) { s.Repairs = 1 }}, continueChain, ""},

		"empty, closed":     {changes{empty, flagged(lossless)}, restoreChain, ""},
		"empty, waited":     {changes{empty, flagged(waits | lossless)}, restoreChain, ""},
		"empty, crashed":    {changes{empty}, refuse, "RestoreBucket"},
		"empty, was behind": {changes{empty, flagged(waits)}, refuse, "RestoreBucket"},
		"empty, no base":    {changes{empty, flagged(incomplete)}, refuse, "never completed"},

		"stale, both waited":       {changes{otherRun, waited, flagged(waits | lossless)}, restoreChain, ""},
		"rolled back, both waited": {changes{rolledBack, waited, flagged(waits | lossless)}, restoreChain, ""},
		"stale, only it waited":    {changes{otherRun, waited, flagged(lossless)}, refuse, "later state"},
		"stale, the other waited":  {changes{otherRun, flagged(waits | lossless)}, refuse, "later state"},
		"rolled back":              {changes{rolledBack}, refuse, "later state"},
		"rolled back, then ran":    {changes{func(s *state) { s.note.Shared = 99 }}, refuse, "later state"},
		"stale, an earlier release ran": {changes{otherRun, waited, flagged(waits | lossless), func(s *state) {
			s.note.Closed = 90
			s.LastData = 90
		}}, refuse, "later state"},

		"another broker":     {changes{func(s *state) { s.note.Chain = 8 }}, refuse, "another broker"},
		"no note":            {changes{func(s *state) { s.note = note{} }, flagged(waits | lossless)}, refuse, "another broker"},
		"restored to a time": {changes{func(s *state) { s.note.Past = true }}, refuse, "restored to a time"},
		"the bucket is older": {
			changes{otherRun, waited, flagged(waits | lossless), func(s *state) { s.note.Number = 51 }}, refuse, "lost objects",
		},
	} {
		t.Run(name, func(t *testing.T) {
			end := logcopy.Cursor{Segment: 1, Offset: 4096, Next: 100}
			s := state{
				Survey: logcopy.Survey{HasLog: true, HasData: true, End: end}, note: note{Chain: 7, Number: 2, Runs: []uint64{1}},
				head: &link{Chain: 7, Run: 1, Number: 50, End: end, hash: hash{1}},
			}
			for _, change := range c.changes {
				change(&s)
			}
			s.Note = s.note.encode()
			dir := directoryOf(s.Survey)
			got, err := decide(&dir, s.head)
			require.Equal(t, c.want, got)
			if c.want != refuse {
				require.NoError(t, err)
				return
			}
			require.ErrorIs(t, err, engine.ErrForeignDir)
			require.ErrorContains(t, err, c.remedy)
		})
	}
}
