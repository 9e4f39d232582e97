package safety

import (
	"fmt"
	"maps"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

// Links has what each member says about its paths to the others.
type Links map[uint64]peers.LinkReport

// AnyBroken reports whether some member uses a relay.
func (l Links) AnyBroken() bool {
	for _, report := range l {
		if len(report.Relayed) > 0 {
			return true
		}
	}
	return false
}

// WhyNeeded returns why two members would lose each other if a node stopped, or "". stays reports whether another member is up and is not
// about to stop.
func (l Links) WhyNeeded(node uint64, stays func(uint64) bool, names engine.NodeNames) string {
	var staying []uint64
	for _, other := range slices.Sorted(maps.Keys(l)) {
		if other != node && stays(other) {
			staying = append(staying, other)
		}
	}
	for _, from := range staying {
		for _, to := range l[from].Relayed {
			relays := func(via uint64) bool {
				return slices.Contains(l[from].Direct, via) && slices.Contains(l[via].Direct, to)
			}
			if slices.Contains(staying, to) && relays(node) && !slices.ContainsFunc(staying, relays) {
				return fmt.Sprintf("the link from node %s to node %s is broken, and only node %s can relay their traffic",
					names.Of(from), names.Of(to), names.Of(node))
			}
		}
	}
	return ""
}
