package replicate

import (
	"testing"
	"time"
)

func TestSurvey(t *testing.T) {
	c := newTrio(t, true)
	p := c.all[1]
	look := func() seat { return p.seat() }
	applied := uint64(1e9) // a replay
	for _, want := range []int{5, 30} {
		rounds := -1
		for ; look().stays && rounds < 100; rounds++ {
			applied += 2000
			p.endRound(2*time.Second, applied)
		}
		if rounds != want {
			t.Errorf("the leader of term %d stayed for %d rounds, want %d", c.term, rounds, want)
		}
		c.term++
	}
	c.term--
	if s := look(); s.load < 990 || s.load > 1000 || s.lags || s.leader != 1 {
		t.Errorf("with 1,000 commands a second: %+v", s)
	}
	p.index += mostLag + 1
	if _, lag := p.groups.progress(2); lag != mostLag+1 || !look().lags {
		t.Errorf("%d entries behind: %+v", lag, look())
	}
	p.groupID = 1
	if !look().stays {
		t.Error("the metadata group may move")
	}
	p = newTrio(t, false).all[1]
	if !look().lags {
		t.Error("a node may take leaders by the old rules")
	}
}
