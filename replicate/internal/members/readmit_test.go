package members

import (
	"context"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

func TestLaterAdmissionEndsTheEarlierOne(t *testing.T) {
	n := NewAdmitter(AdmitterEnv{})
	first, end := n.beginAdmission(t.Context(), 3)
	context.AfterFunc(first, end)
	other, _ := n.beginAdmission(t.Context(), 2)
	second, _ := n.beginAdmission(t.Context(), 3)
	testkit.Check(t).Equal("true <nil> <nil>", first.Err() != nil, second.Err(), other.Err())
}
