package journal_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

func TestSuspendedJobsAreCountedByGroup(t *testing.T) {
	s := journal.New()
	s.CountSuspended("a", 10, 1)
	s.CountSuspended("", 5, 1)
	s.CountSuspended("b", 7, 1)
	s.CountSuspended("b", 7, -1)
	s.Check([]journal.Suspension{{"a", 10}, {"", 5}})
	require.Equal(t, []int{2, 1, 0}, []int{s.Suspended(), s.SuspendedIn("a"), s.SuspendedIn("b")})
	require.Panics(t, func() { s.Check([]journal.Suspension{{"b", 10}, {"", 5}}) })
}

func TestAViewIsNotAffectedByLaterChanges(t *testing.T) {
	s, j := journal.New(), journal.Job{Number: 3, Journal: model.NewJournal(7)}
	s.Set(j, true)
	v := s.View()
	s.Drop(3)
	var b []byte
	v.Write(&b, func() bool { return true })
	r := wire.NewReader(b)
	require.Equal(t, j, journal.Decode(&r, true).Of(3))
	require.NoError(t, r.Done())
}
