package group

import (
	"testing"
	"time"
)

func TestLoadAndCooldown(t *testing.T) {
	c := newThreeLogs(t, true)
	p := c.all[1]
	look := func() View { return p.View() }
	applied := uint64(1e9) // a replay
	for _, want := range []int{5, 30} {
		rounds := -1
		for ; look().Stays && rounds < 100; rounds++ {
			applied += 2000
			p.endRound(2*time.Second, applied)
		}
		if rounds != want {
			t.Errorf("the leader of term %d stayed for %d rounds, want %d", c.term, rounds, want)
		}
		c.term++
	}
	c.term--
	if s := look(); s.Load < 990 || s.Load > 1000 || s.Lags || s.Leader != 1 {
		t.Errorf("with 1,000 commands a second: %+v", s)
	}
	p.index += MaxLag + 1
	if _, lag := p.groups.Progress(2); lag != MaxLag+1 || !look().Lags {
		t.Errorf("%d entries behind: %+v", lag, look())
	}
	p.groupID = 1
	if !look().Stays {
		t.Error("the metadata group may move")
	}
	p = newThreeLogs(t, false).all[1]
	if !look().Lags {
		t.Error("a node may take leaders by the old rules")
	}
}
