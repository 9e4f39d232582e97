//go:build linux

package faults

// What the nodes must say about a broken link, and their return to it after the repair.

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

const (
	brokenLink = "broken_link"

	// returnLimit is how soon after its repair a link is used again, and no problem names it. The nodes take longer to trust a link that
	// has broken again within flapWindow.
	returnLimit, flapLimit = 15 * time.Second, 30 * time.Second
	flapWindow             = time.Minute + flapLimit
)

// awaitLinksNamed waits until each node names the links for which it needs a relay. Nobody can tell that a link drops large packets
// before it has had some to carry.
func (w *watch) awaitLinksNamed() {
	n := w.network()
	for _, from := range n.Nodes {
		for _, to := range n.Nodes {
			if n.Dials(from, to) {
				continue
			}
			w.brokenLinks = append(w.brokenLinks, link{from, to})
			out, back, relays := n.Defect(from, to), n.Defect(to, from), n.Relays(from, to)
			if len(relays) > 0 && (out == history.Silent || out == history.Refusing || back == history.Silent) {
				what := fmt.Sprintf("I51 it names its link to %v, and one of the relays %v", to, relays)
				w.untilEach([]*member{from}, what, canaryLimit, func(s *app.Status) bool { return w.namesLink(s, link{from, to}, relays) })
			}
		}
	}
}

func (w *watch) namesLink(s *app.Status, l link, relays []*member) bool {
	nodeNames := engine.NamesOf(s.Cluster.Members)
	return slices.ContainsFunc(s.Cluster.Problems, func(p engine.Problem) bool {
		named := func(m *member) bool { return strings.Contains(p.Text, nodeNames.Of(w.current.statuses[m].Node)) }
		return p.Kind == brokenLink && every(l[:], named) && slices.ContainsFunc(relays, named)
	})
}

// checkNoOtherLinkNamed checks that no problem names a link that works.
func (w *watch) checkNoOtherLinkNamed() {
	for _, m := range w.brokers() {
		for _, p := range w.status(m).Cluster.Problems {
			if ends := w.nodes(p.Reporter, p.Node); p.Kind == brokenLink && len(ends) == 2 && w.network().Linked(ends[0], ends[1]) {
				w.latef("I51 %v names a link that works: %s", m, p.Text)
			}
		}
	}
}

// awaitDirectPaths waits until no problem names a link, and each route that was broken has a connection that lasts, unlike a probe.
func (w *watch) awaitDirectPaths() {
	end := w.repaired.Add(returnLimit)
	if w.flaps {
		end = w.repaired.Add(flapLimit)
	}
	w.untilEach(w.brokers(), "I51 it names no broken link", time.Until(end), func(s *app.Status) bool { return !names(s, brokenLink) })
	unused := w.brokenLinks
	w.until("I51 the links are used again", time.Until(end), func() bool {
		if len(unused) == 0 {
			return true
		}
		before := map[link][]world.Connection{}
		for _, l := range unused {
			before[l] = w.world.RaftConnections(l[0].args.IP, l[1].args.IP)
		}
		w.wait(watchInterval)
		unused = filter(unused, func(l link) bool {
			now := w.world.RaftConnections(l[0].args.IP, l[1].args.IP)
			return every(now, func(c world.Connection) bool { return !slices.Contains(before[l], c) })
		})
		return len(unused) == 0
	})
}
