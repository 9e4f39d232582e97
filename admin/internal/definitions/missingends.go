package definitions

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Without one of its bindings, messages would be confirmed and reach no queue. So a binding fails the import if its exchange or queue is
// left out, or is not in the file: RabbitMQ's exports omit internal exchanges, but keep their bindings.

// maxMissingEnds is the number of names in the error.
const maxMissingEnds = 10

// The remedies for an entry that is left out.
const (
	remedyName         = "rename it"
	remedyQueueType    = `give it "arguments": {"x-queue-type": "quorum"} to make it a queue whose consumers share the messages`
	remedyExchangeType = `set its "type" to direct, fanout, topic, headers or x-consistent-hash`
)

// generatedName matches the names that libraries and RabbitMQ's plugins give to exclusive queues. An export omits such a queue but may have
// its bindings, and only the name tells those from a binding with a typo.
var generatedName = regexp.MustCompile(`\.gen-|^(mqtt|stomp)-subscription-|[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-`)

// bindingEnd is the source or the destination of a binding.
type bindingEnd struct{ kind, name string }

// missingEnds holds what bindings need, and the import lacks.
type missingEnds struct {
	path   string // of the first binding
	first  bindingEnd
	others []string // the ends with the same remedy
	more   bool     // there are further ones
}

// carriesMessages reports whether the bindings of an end that does not exist are routes that the user would lose. A client binds its
// exclusive queue again, and only RabbitMQ publishes to its own exchanges.
func (c *importer) carriesMessages(end bindingEnd) bool {
	if !c.isUnlisted(end.kind, end.name) {
		return c.remedies[end] != ""
	}
	isExclusive := strings.HasPrefix(end.name, "amq.gen-") || c.version != "" && generatedName.MatchString(end.name)
	return end.kind != "queue" || !isExclusive
}

// lacksEnd handles a binding with an end that does not exist after the import.
func (c *importer) lacksEnd(t table, binding string, end bindingEnd) {
	switch m := &c.missingEnds; {
	case !c.carriesMessages(end):
		c.omit("binding", binding, "", "left out: %s", c.missing(end.kind, end.name))
	case m.path == "":
		m.path = t.path
		m.first = end
	case end == m.first, end.kind != m.first.kind, c.remedies[end] != c.remedies[m.first], slices.Contains(m.others, end.name):
	case 1+len(m.others) == maxMissingEnds:
		m.more = true
	default:
		m.others = append(m.others, end.name)
	}
}

// refuseMissingEnds fails the import if lacksEnd has found a route that would be lost.
func (c *importer) refuseMissingEnds() {
	m := &c.missingEnds
	if m.path == "" {
		return
	}
	others := ""
	if len(m.others) > 0 {
		others = fmt.Sprintf("; likewise for %.80q", m.others)
	}
	if m.more {
		others += " and more"
	}
	c.err = cmp.Or(c.err, invalid(m.path, "needs the %s %.255q, which %s%s", m.first.kind, m.first.name, c.adviceFor(m.first), others))
}

// adviceFor says why an end does not exist, and what to do.
func (c *importer) adviceFor(end bindingEnd) string {
	if remedy := c.remedies[end]; remedy != "" {
		return fmt.Sprintf("bourse cannot create as it is: %s, or remove its bindings", remedy)
	}
	entry := fmt.Sprintf(`{"name": %.255q, "vhost": %.255q, "durable": true`, end.name, c.vhost)
	if end.kind == "queue" {
		return fmt.Sprintf(`is %s: add %s} to "queues", or remove its bindings if it is unused or exclusive`, c.nowhere(), entry)
	}
	return fmt.Sprintf(`is %s: RabbitMQ's export omits internal exchanges, so add %s, "internal": true, "type": TYPE} to "exchanges", `+
		"with the type and the arguments that GET /api/exchanges shows, or remove its bindings", c.nowhere(), entry)
}
