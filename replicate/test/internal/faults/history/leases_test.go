package history

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// Goal: two handlers with one job are found, unless the manual allows them. Method: small histories; excuses_test.go has more.

func TestOverlappingHandlersAreFound(t *testing.T) {
	const first, powerCut = "1 delivers q/a 1 0 4;4 starts q/a 1;", "1 ended;1 power-fails;"
	for _, c := range []struct{ want, history string }{
		{"", "4 loses q/a 1;5 starts q/a 2"},
		{"", "5 starts q/b 1"},
		{"I34", "5 starts q/a 2;4 completes q/a 1"},
		{"I34", "5 starts q/a 2"},
		{"I34", "4 suspends;5 starts q/a 2;4 resumes;4 loses q/a 1"},
		{"I34", "5 starts q/a 2;4 suspends;4 loses q/a 1;4 resumes"},
		{"I34", powerCut + "5 starts q/a 2;4 loses q/a 1"},
		{"I34", powerCut + "5 starts q/a 1;+6s;4 loses q/a 1"},
	} {
		var r Result
		checkLeases(&r, newRecord(parse(t, Single, first+c.history), testRules))
		assert.Equal(t, c.want, named(r.Findings), c.history)
	}
}
