package bench

import (
	"strings"
	"testing"
	"time"
)

// Goal: each column of a table shows what its heading says. Method: one round with distinct figures, for each kind of table.
func TestTables(t *testing.T) {
	sample := Sample{Messages: 10, Elapsed: time.Second, Processor: 70 * time.Microsecond, Allocs: 30, P50: time.Millisecond}
	round := []Round{{Floor: sample, Broker: sample, Bare: sample}}
	var out strings.Builder
	WriteTables(&out, []Result{{Scenario{Name: "rate"}, round}, {Scenario{Name: "time", Latency: true}, round}})
	for table := range strings.SplitSeq(strings.TrimSpace(out.String()), "\n\n") {
		lines := strings.Split(table, "\n")
		if len(lines) != 3 {
			t.Fatalf("not a head, a line and a row:\n%s", table)
		}
		head, row := strings.Split(lines[0], "|"), strings.Split(lines[2], "|")
		if len(head) != len(row) || len(head) != len(strings.Split(lines[1], "|")) {
			t.Fatalf("the lines have different numbers of columns:\n%s", table)
		}
		found := false
		for i, name := range head {
			if strings.TrimSpace(name) == "allocs/msg" {
				found = strings.TrimSpace(row[i]) == "3.00"
			}
		}
		if !found {
			t.Errorf("no 3 allocations a message in\n%s", table)
		}
	}
}
