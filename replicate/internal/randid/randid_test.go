package randid

import "testing"

func TestNumbersDifferAndHaveTheHighestBit(t *testing.T) {
	seen := map[uint64]bool{}
	for range 1000 {
		id := New()
		if id>>63 == 0 || seen[id] {
			t.Fatalf("%#x lacks the highest bit, or was drawn before", id)
		}
		seen[id] = true
	}
}
