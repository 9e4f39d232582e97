package history

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// Goal: a ledger excuses what the manual says may be lost, and nothing else. Method: small histories, in which process 1 publishes to the
// archive, and to the exchange y. The exclusive queue q of process 2 is bound to y. excuses_test.go has more.

func TestTheLedgerIsChecked(t *testing.T) {
	sent := func(target, name string, promise Promise) string {
		return "1 sends " + target + "/" + name + " 0 0 " + string(promise) + ";1 sent " + name + " 0;"
	}
	const listens, idle = "2 listens q/y 0;", "3 log - 0;"
	const revival = "0 revived - 3000;"
	one := listens + sent("y", "s.1", Fast)
	two := one + sent("y", "s.2", Fast)
	kept := sent(Notices, "s.1", Fast)
	for _, c := range []struct{ want, history string }{
		{"", two + "2 heard q/s.1 1;2 heard q/s.2 1;2 heard q/s.1 2"},
		{"", sent("y", "s.1", Fast) + listens + idle},
		{"", one + "2 deaf q/- 0"},
		{"", two + "2 heard q/s.2 1;2 deaf q/- 0"},
		{"", listens + "1 sends y/s.1 0 0 fast"},
		{"", listens + sent("q", "s.1", DeadLetter) + "2 heard q/s.1 1;2 heard q/s.1 1"},
		{"I54", two + "1 reconnects - 0;2 heard q/s.2 1;2 heard q/s.1 1"},
		{"", listens + "1 not-sent q/s.1 0;2 deaf q/- 0"},
		{"", listens + "1 not-sent s.1 0"},
		{"I52", listens + "1 not-sent q/s.1 0"},
		{"I52", one},
		{"I52", listens + sent("q", "s.1", Plain)},
		{"I52", one + "1 closed - 0;1 ended - 0"},
		{"I52", two + "2 heard q/s.2 1;1 ended - 0"},
		{"I52", two + "2 heard q/s.2 1;" + idle + "2 deaf q/- 0"},
		{"I52", listens + sent("y", "s.1", DeadLetter) + "1 ended - 0"},
		{"I54", two + "2 heard q/s.2 1;2 heard q/s.1 1"},
		{"I54", one + "2 heard q/s.1 1;2 heard q/s.1 1"},

		{"", kept + "3 heard archive/s.1 0"},
		{"", kept + "1 closed - 0 0 transient;1 ended - 0"},
		{"I53", kept + "1 closed - 0 0 other;1 ended - 0"},
		{"I53", kept + "1 closed - 0;1 ended - 0"},
		{"I53", kept + "3 heard archive/s.2 0;1 ended - 0"},
		{"I53", sent(Archive, "s.1", Plain) + "1 ended - 0"},
		{"I54", sent(Archive, "s.1", DeadLetter) + "3 heard archive/s.1 0;3 heard archive/s.1 0"},

		{"", kept + revival},
		{"I53", kept + idle + idle + revival},
		{"I53", revival + idle + kept},
		{"I53", sent(Archive, "s.1", Plain) + revival},
		{"I52", one + revival},
	} {
		var r Result
		checkLedger(&r, parse(t, Node, strings.TrimSuffix(c.history, ";")+";0 settled"))
		assert.Equal(t, c.want, named(r.Findings), c.history)
	}
}
