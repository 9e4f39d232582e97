package replicate

import (
	"context"
	"testing"
)

func TestLaterAdmissionEndsTheEarlierOne(t *testing.T) {
	n := newAdmitter(admitterEnv{})
	first, end := n.beginAdmission(t.Context(), 3)
	context.AfterFunc(first, end)
	other, _ := n.beginAdmission(t.Context(), 2)
	second, _ := n.beginAdmission(t.Context(), 3)
	newChecker(t).equal("true <nil> <nil>", first.Err() != nil, second.Err(), other.Err())
}
