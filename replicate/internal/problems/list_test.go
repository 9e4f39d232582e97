package problems

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
)

func TestProblemIsLoggedWhenItBeginsAndEnds(t *testing.T) {
	var log strings.Builder
	list := NewList(slog.New(slog.NewTextHandler(&log, nil)))
	list.Raise(DiskFull, 2, "first")
	list.Raise(DiskFull, 2, "second\n\x1b[2J")
	require.Equal(t, []Problem{{DiskFull, 2, "second  [2J"}}, list.All())
	list.Clear(DiskFull, 2)
	list.Clear(DiskFull, 2)
	require.Empty(t, list.All())
	require.Equal(t, 1, strings.Count(log.String(), "has a problem"))
	require.Equal(t, 1, strings.Count(log.String(), "is over"))
}

func TestFormerMembersHaveNoProblems(t *testing.T) {
	list := NewList(slog.New(slog.DiscardHandler))
	list.Raise(Unreachable, 2, "")
	list.Raise(Unreachable, 3, "")
	list.Raise(AtRisk, 0, "")
	list.LimitTo(map[uint64]string{1: "a:1", 2: "b:1"})
	list.Raise(DiskFull, 3, "")
	require.Equal(t, []Problem{{Kind: AtRisk}, {Kind: Unreachable, Node: 2}}, list.All())
}

func TestReportedProblemsAreShownButNotForwarded(t *testing.T) {
	list := NewList(slog.New(slog.DiscardHandler))
	list.Raise(Unreachable, 3, "own")
	full := engine.Problem{Kind: string(DiskFull), Node: 2, Reporter: 2}
	list.SetReported(map[Key]engine.Problem{
		{DiskFull, 2}:    full,
		{Unreachable, 3}: {Kind: string(Unreachable), Node: 3, Reporter: 2, Text: "reported"},
	})
	require.Equal(t, []engine.Problem{full, {Kind: string(Unreachable), Node: 3, Reporter: 1, Text: "own"}}, list.WithReported(1))
	require.Len(t, list.All(), 1)
}

func TestLongTextIsCutBetweenCharacters(t *testing.T) {
	require.Equal(t, "ää…", Printable("äääää", 8))
	require.Equal(t, "ääää", Printable("ääää", 8))
	require.Equal(t, "abcde…", Printable("abcdefghi", 8))
	require.Equal(t, "a b c", Printable("a\nb\x7fc", 8))
}
