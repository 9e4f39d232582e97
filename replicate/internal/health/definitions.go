package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// maxDefinitionsBytes limits the text of SetDefinitions, which is part of every hello.
const maxDefinitionsBytes = 300

// SetDefinitions implements replicate.Node.SetDefinitions.
func (h *Monitor) SetDefinitions(digest string) {
	h.definitions.Store(new(problems.Printable(digest, maxDefinitionsBytes)))
}

func (h *Monitor) ownDefinitions() string {
	if digest := h.definitions.Load(); digest != nil {
		return *digest
	}
	return ""
}

// compareDefinitions raises and clears other_definitions. A member without a definitions file, such as a Go program, does not count.
func (w *problemWatch) compareDefinitions(c census, own string, views []peers.View, now time.Time) {
	holders := map[string][]string{own: {c.names.Of(c.self)}}
	for _, v := range views {
		if v.Contact == peers.Up && v.Hello != nil {
			digest := problems.Printable(v.Hello.Progress.Definitions, maxDefinitionsBytes)
			holders[digest] = append(holders[digest], c.names.Of(v.Node))
		}
	}
	delete(holders, "")
	key := problems.Key{Kind: problems.OtherDefinitions}
	w.set(key, w.hasLasted(key, len(holders) > 1, now), func() string {
		var parts []string
		for _, digest := range slices.Sorted(maps.Keys(holders)) {
			parts = append(parts, fmt.Sprintf("%s at %s", digest, strings.Join(slices.Sorted(slices.Values(holders[digest])), ", ")))
		}
		return "the nodes have different definitions, so users and policies depend on the node. Give all the same file; the log of a " +
			"node says if it has refused one. The digests are " + strings.Join(parts, "; ")
	})
}
