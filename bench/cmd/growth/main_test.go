//go:build ci || long

package main

import (
	"strings"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: each kind of object can be added, operated on and restored, so that its figures measure what they claim. Method: all kinds, at a
// small size.
func TestObjectKinds(t *testing.T) {
	for _, objectKind := range objectKinds {
		s, err := newFixture(bourse.Options{}, &objectKind, 3)
		if err != nil {
			t.Fatal(objectKind.name, err)
		}
		for range 2 {
			before := held(s)
			if n, err := objectKind.operate(s); err != nil || n == 0 {
				t.Fatal(objectKind.name, n, err)
			}
			if err := objectKind.restore(s); err != nil {
				t.Fatal(objectKind.name, err)
			}
			if after := held(s); after != before {
				t.Errorf("%s: %d messages before a round, %d after it", objectKind.name, before, after)
			}
		}
		if err := s.Close(); err != nil {
			t.Error(objectKind.name, err)
		}
	}
}

func held(s *fixture) (n int) {
	for _, q := range inspect.Stats(inspect.OrPanic, s.Broker).Queues {
		n += q.Ready + q.Delayed + q.Dying
	}
	return n
}

func TestTable(t *testing.T) {
	var out strings.Builder
	if err := run(options{dir: t.TempDir(), only: "queues,purge", part: 1000, rounds: 1}, &out); err != nil {
		t.Fatal(err)
	}
	if lines := strings.Count(out.String(), "\n"); lines != 1+2*len(steps) {
		t.Errorf("%d lines:\n%s", lines, &out)
	}
}
