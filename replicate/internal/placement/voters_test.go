package placement

import (
	"errors"
	"slices"
	"testing"
)

// Goal: the voters of the metadata group change only where they must. Method: small views with one right answer.

func TestVoters(t *testing.T) {
	type nodes = []uint64
	three := nodes{1, 2, 3}
	for name, c := range map[string]struct {
		view    View
		current nodes
		number  int
		want    nodes
	}{
		"the first":             {cluster("aabbcc"), nil, 3, nodes{1, 3, 5}},
		"fewer nodes":           {cluster("--"), nil, 3, nodes{1, 2}},
		"new nodes change none": {cluster("abcabcd"), nodes{4, 5, 6}, 3, nodes{4, 5, 6}},
		"nor does a restart":    {cluster("abcabc").restarting(2), three, 3, three},
		"a lost one":            {cluster("abcabc").lost(2), three, 3, nodes{1, 3, 5}},
		"also during a pause":   {cluster("abcabc").lost(2).paused(), three, 3, nodes{1, 3, 5}},
		"all are leaving":       {cluster("abcabc").leaving(1, 2, 3), three, 3, nodes{4, 5, 6}},
		"no successor":          {cluster("abc").lost(2), three, 3, three},
		"no majority":           {cluster("abcabc").lost(1, 2), three, 3, three},
		"one zone":              {cluster("aaabc"), three, 3, nodes{3, 4, 5}},
		"five":                  {cluster("abcaab"), three, 5, nodes{1, 2, 3, 4, 6}},
		"back to three":         {cluster("aabbc"), nodes{1, 2, 3, 4, 5}, 3, nodes{2, 4, 5}},
		"a lost zone of five":   {cluster("aabbcac").lost(3, 4), nodes{1, 2, 3, 4, 5}, 5, nodes{1, 2, 5, 6, 7}},
	} {
		if got, err := c.view.Voters(c.current, c.number); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, %v; want %v", name, got, err, c.want)
		}
	}
	if _, err := cluster("---").lost(1, 2).Voters(nil, 3); !errors.Is(err, ErrTooFewNodes) {
		t.Errorf("the first voters without a majority: %v", err)
	}
}
