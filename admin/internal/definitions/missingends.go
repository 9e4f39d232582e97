package definitions

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// RabbitMQ's exports omit internal exchanges, but keep their bindings. Without those, messages would be confirmed and reach no queue. So a
// binding whose end can be added to the file fails the import.

// maxMissingEnds is the number of names in the error.
const maxMissingEnds = 10

// missingEnds holds what bindings need, and the file lacks.
type missingEnds struct {
	path, kind string // of the first binding, and of the end that it lacks
	names      []string
	more       bool // there are further ones of that kind
}

// lacksEnd handles a binding whose source or destination, the exchange or queue end, does not exist after the import.
func (c *importer) lacksEnd(t table, binding, kind, end string) {
	// An export up to RabbitMQ 4.2 also has the bindings of exclusive queues, which their clients declare again.
	exclusive := kind == "queue" && (c.version != "" || strings.HasPrefix(end, "amq.gen-"))
	if exclusive || !c.isUnlisted(kind, end) {
		c.omit("binding", binding, "", "left out: %s", c.missing(kind, end))
		return
	}
	m := &c.missingEnds
	m.path = cmp.Or(m.path, t.path)
	m.kind = cmp.Or(m.kind, kind)
	switch {
	case kind != m.kind, slices.Contains(m.names, end):
	case len(m.names) == maxMissingEnds:
		m.more = true
	default:
		m.names = append(m.names, end)
	}
}

// refuseMissingEnds fails the import if lacksEnd has found something to add.
func (c *importer) refuseMissingEnds() {
	m := &c.missingEnds
	if len(m.names) == 0 || c.err != nil {
		return
	}
	entry := fmt.Sprintf(`{"name": %.255q, "vhost": %.255q, "durable": true`, m.names[0], c.vhost)
	remedy := fmt.Sprintf(`add %s} to "queues"`, entry)
	if m.kind == "exchange" {
		remedy = fmt.Sprintf(`RabbitMQ's export omits internal exchanges, so add %s, "internal": true, "type": TYPE} to "exchanges", `+
			"with the type and the arguments that GET /api/exchanges shows", entry)
	}
	others := ""
	if len(m.names) > 1 {
		others = fmt.Sprintf("; likewise for %.80q", m.names[1:])
	}
	if m.more {
		others += " and more"
	}
	c.err = invalid(m.path, "needs the %s %.255q, which is %s: %s, or remove its bindings%s",
		m.kind, m.names[0], c.nowhere(), remedy, others)
}
