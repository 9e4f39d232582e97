package fencing

import (
	"testing"

	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

func TestUnanimity(t *testing.T) {
	l, u := testkit.Check(t), unanimity{electorate: []uint64{2, 3, 4, 5}, needed: 2, granted: map[uint64]grants{}}
	l.Equal("false false false false", u.counts(1, 7, 2), u.counts(1, 7, 3), u.counts(1, 7, 3), u.counts(2, 7, 4))
	l.Equal("false true true", u.counts(1, 6, 4), u.counts(1, 7, 4), u.counts(1, 7, 5))
	l.Equal("false", u.counts(1, 8, 5))
}
