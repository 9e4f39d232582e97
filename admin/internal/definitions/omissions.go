package definitions

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/errtext"
)

// maxOmissionBytes bounds the omissions of an import, which can be many times larger than the file: each unknown key of a few bytes gets a
// sentence, and repeats the name of its queue.
const maxOmissionBytes = 16 << 20

// Omission is admin.Omission, which documents the fields.
type Omission struct {
	Kind, Name, Setting, Reason string
}

// String returns one line without control characters.
func (o Omission) String() string {
	text := o.Kind
	if o.Name != "" {
		text += fmt.Sprintf(" %q", o.Name)
	}
	if o.Setting != "" {
		text += ", " + o.Setting
	}
	return errtext.Short(strings.Map(printable, text+": "+o.Reason))
}

// omissionList collects omissions.
type omissionList struct {
	limit int // in bytes; further omissions are only counted; 0 means no limit

	listed   []Omission
	bytes    int
	unlisted map[Omission]int // counts by Kind, and by whether a whole object or a setting is lost
}

func (n *omissionList) omit(kind, name, setting, format string, args ...any) {
	if n.limit == 0 || n.bytes < n.limit {
		const overhead = 64 // of an Omission, in memory as in JSON
		reason := errtext.Short(fmt.Sprintf(format, args...))
		o := Omission{Kind: kind, Name: errtext.Short(name), Setting: errtext.Short(setting), Reason: reason}
		n.listed = append(n.listed, o)
		n.bytes += overhead + len(o.Name) + len(o.Setting) + len(o.Reason)
		return
	}
	if setting != "" {
		setting = "settings"
	}
	if n.unlisted == nil {
		n.unlisted = map[Omission]int{}
	}
	n.unlisted[Omission{Kind: kind, Setting: setting}]++
}

// all returns the omissions, followed by the counts of those that did not fit.
func (n *omissionList) all() []Omission {
	all := n.listed
	for _, o := range slices.SortedFunc(maps.Keys(n.unlisted), func(a, b Omission) int { return strings.Compare(a.String(), b.String()) }) {
		o.Reason = fmt.Sprintf("%d more notes are not listed, since the report has reached %d MiB", n.unlisted[o], n.limit>>20)
		all = append(all, o)
	}
	return all
}

func printable(r rune) rune {
	if !unicode.IsPrint(r) {
		return utf8.RuneError
	}
	return r
}

// whyUnsupported says why an argument or a key of a policy has no counterpart.
func whyUnsupported(key string) string {
	key = strings.TrimPrefix(key, "x-")
	has := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(key, part) })
	}
	switch {
	case strings.HasPrefix(key, "ha-"), has("-locator", "group-size", "cluster-size"):
		return "a cluster places replicas and leaders by itself; Queue.Replicas sets the number of replicas"
	case has("queue-mode", "queue-version", "max-in-memory"):
		return "all queues are stored in one way, and Options.MemoryLimit limits their memory"
	case has("federation"):
		return "there is no federation"
	case has("max-age", "stream-"):
		return "there are no streams"
	case has("hash-header", "hash-property"):
		return "a ConsistentHash exchange hashes the routing key, so publish with that value as the key"
	case has("deduplication", "cache-"):
		return "Queue.Dedup finds duplicates by Message.ID, not by a header"
	case has("delayed-retry"):
		return "its value is invalid, or a policy gives it to no quorum queue; RabbitMQ ignores it too"
	case has("alternate-exchange"):
		return "only exchanges have one, under the name alternate-exchange"
	case slices.Contains([]string{"message-ttl", "expires", "max-length", "max-length-bytes", "overflow", "delivery-limit"}, key),
		has("dead-letter-"):
		return "it has no effect here, and has none in RabbitMQ either"
	}
	return "bourse has no such setting"
}

// reportParameters reports the parameters of the virtual host that are not policies.
func (c *importer) reportParameters() {
	for t := range c.inHost("parameters") {
		switch component := t.text("component"); component {
		case "operator_policy":
		case "shovel":
			c.omit("parameter", t.text("name"), component, "left out: there are no shovels; Broker.Replay moves dead letters back")
		case "vhost-limits":
			c.omit("parameter", t.text("name"), component, "left out: limits are in Options, such as MaxQueues")
		default:
			c.omit("parameter", t.text("name"), component, "left out: %s", whyUnsupported(component))
		}
	}
}

// reportRest reports everything that is not a queue, an exchange, a binding or a policy.
func (c *importer) reportRest(sizes map[string]int) {
	c.reportParameters()
	for t := range c.entries("global_parameters") {
		c.omit("global parameter", t.text("name"), "", "left out: it is a setting of the server")
	}
	const login = "left out: a broker belongs to its program, and has no users"
	for t := range c.entries("users") {
		c.omit("user", t.text("name"), "", login)
	}
	for t := range c.inHost("permissions") {
		c.omit("permission", t.text("user"), "", login)
	}
	for t := range c.inHost("topic_permissions") {
		c.omit("topic permission", t.text("user"), "", login)
	}
	c.reportOtherHosts(sizes)
	c.reportSections()
}

// reportSections reports the unknown keys at the top of the file.
func (f *File) reportSections() {
	for _, name := range f.top.keys() {
		if !f.top.values[name].Empty() && !slices.Contains(slices.Concat(listNames, fileLabels, hostLabels), name) {
			f.omissions.omit("section", name, "", "left out: bourse has no such thing")
			f.omissions.lostEntries(name, f.top.values[name])
		}
	}
}

// lostEntries reports an omitted section that holds objects. It may be a misspelled list of declarations, which the CLI's flag -strict
// looks for.
func (n *omissionList) lostEntries(name string, section jsonc.Value) {
	count := 0
	for entry := range section.Entries() {
		if entry.Kind() == jsonc.Object {
			count++
		}
	}
	if count > 0 {
		n.omit("entries", name, "", "left out (%d): if they are exchanges, queues or bindings, rename or move the list", count)
	}
}

const reasonNull = "left out: it is null"

// unused reports the arguments that the conversion did not read, and those that are null.
func (c *importer) unused(kind, name string, s *settingSources) {
	for _, key := range s.arguments.keys() {
		switch {
		case !s.used[key]:
			c.omit(kind, name, settingName(key), "left out: %s", whyUnsupported(key))
		case !s.arguments.has(key):
			c.omit(kind, name, key, reasonNull)
		}
	}
}

// unknownFields lists the fields of an entry that are not among known, such as a misspelt "routingKey", and those that are null.
func (c *importer) unknownFields(kind, name string, t table, known ...string) {
	for _, key := range t.keys() {
		switch {
		case !slices.Contains(known, key):
			c.omit(kind, name, settingName(key), "left out: it is not a field of a definitions file")
		case t.values[key].Kind() == jsonc.Null && key != "arguments":
			c.omit(kind, name, key, reasonNull)
		}
	}
}

// settingName returns a key as Omission.Setting. An empty key is quoted, because an empty Setting means that the whole object is omitted.
func settingName(key string) string { return cmp.Or(key, `""`) }
