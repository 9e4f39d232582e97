package engine

import (
	"errors"
	"strings"
	"testing"
)

// Goal: the text for a node identifies it among all others, and leads back to it. Method: names that are shared, with ids that begin alike.

func TestNodeNamesAreUnambiguous(t *testing.T) {
	names := NodeNames{123456789: "box", 123499999: "box", 900000000: "box", 555555555: "web-0", 7: ""}
	shown := NodeNames{}
	for node, want := range map[uint64]string{
		123456789: "box~12345", 123499999: "box~12349", 900000000: "box~900", 555555555: "web-0", 7: "7",
	} {
		if got := names.Of(node); got != want {
			t.Errorf("node %d is called %q, want %q", node, got, want)
		}
		shown[node] = want
	}
	for node, text := range shown {
		if found, err := shown.Find(text); found != node || shown.Of(node) != text {
			t.Errorf("%q leads to %d (%v), want %d", text, found, err, node)
		}
	}
	if _, err := names.Find("box"); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "box~12345, box~12349, box~900") {
		t.Errorf("a shared name: %v", err)
	}
	for _, text := range []string{"", "~", "web", "web-0~1"} {
		if _, err := names.Find(text); !errors.Is(err, ErrNotFound) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
