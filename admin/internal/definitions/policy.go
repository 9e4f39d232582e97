package definitions

import (
	"cmp"
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/rabbitmq/pcre"
)

// policy is a policy or an operator policy.
type policy struct {
	kind, name string
	priority   int64
	applyTo    string
	pattern    pcre.Matcher
	path       string // of the pattern in the file
	definition table
	applied    int             // the number of queues and exchanges that it applies to
	used       map[string]bool // the keys of definition that were converted for at least one of them
}

// disqualifyingKeys lists, for each queue type, the keys that make RabbitMQ ignore the whole policy.
var disqualifyingKeys = map[string][]string{
	"classic": {"max-age", "stream-max-segment-size-bytes", "initial-cluster-size", "delivery-limit", "dead-letter-strategy",
		"target-group-size"},
	"quorum": {"max-age", "stream-max-segment-size-bytes", "initial-cluster-size", "max-priority", "queue-mode", "queue-master-locator",
		"ha-mode", "ha-params", "ha-sync-mode", "ha-promote-on-shutdown", "ha-promote-on-failure"},
}

// maxPolicySize bounds the memory of all policies together, to about 50 MB. The unit is one instruction of a compiled pattern. A usual
// policy has a size of 30 to 70, but the 7 bytes of x{1000} have 3,000.
const maxPolicySize = 1_000_000

// readPolicies reads the policies and the operator policies, and sorts each list by precedence.
func (c *importer) readPolicies() {
	for t := range c.inHost("policies") {
		c.policies = c.appendPolicy(c.policies, "policy", t)
	}
	for t := range c.inHost("parameters") {
		if t.text("component") == "operator_policy" {
			c.operators = c.appendPolicy(c.operators, "operator policy", t)
		}
	}
	for _, all := range [][]*policy{c.policies, c.operators} {
		slices.SortStableFunc(all, func(a, b *policy) int {
			return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.name, b.name))
		})
	}
}

func (c *importer) appendPolicy(all []*policy, kind string, t table) []*policy {
	if len(all) == MaxPolicies {
		c.err = cmp.Or(c.err, invalid("policies", "are too many, the limit is %d", MaxPolicies))
	}
	if c.err != nil {
		return nil
	}
	p := &policy{kind: kind, name: t.required("name"), used: map[string]bool{}}
	if t.has("component") {
		c.unknownFields(kind, p.name, t, "name", "vhost", "component", "value")
		t = t.table("value")
	}
	c.unknownFields(kind, p.name, t, "name", "vhost", "pattern", "priority", "apply-to", "definition")
	p.priority = t.number("priority", math.MinInt64)
	p.applyTo = cmp.Or(t.text("apply-to"), "all")
	p.definition = t.table("definition")
	c.policySize += 2 * len(p.definition.values)
	var err error
	p.path = t.path + ".pattern"
	p.pattern, err = pcre.Options{MaxSize: maxPolicySize}.Compile(t.required("pattern"), &c.policySize)
	switch {
	case c.policySize > maxPolicySize:
		c.err = cmp.Or(c.err, invalid(t.path, "makes the policies too large: they have too many keys, or patterns with large "+
			"repeat counts such as x{1000}"))
	case err != nil: // Skipping it might let another policy give a queue a TTL or a limit that it never had.
		c.err = cmp.Or(c.err, invalid(p.path, "of policy %.255q cannot be matched, so rewrite it: %.300q", p.name, err.Error()))
	default:
		return append(all, p)
	}
	return nil
}

// matches reports whether the pattern of p matches name. If that is unknown, c fails, since either guess could cost messages.
func (p *policy) matches(c *importer, name string) bool {
	if c.err != nil { // Each further name could take as long.
		return false
	}
	matches, err := p.pattern(name)
	if err != nil {
		c.err = invalid(p.path, "of policy %.255q cannot be matched against %.255q: %v", p.name, name, err)
	}
	return matches
}

// appliesTo reports whether p applies to an exchange, if typ is "exchange", or else to a queue of that type.
func (p *policy) appliesTo(c *importer, typ, name string) bool {
	switch {
	case typ == "exchange":
		return (p.applyTo == "all" || p.applyTo == "exchanges") && p.matches(c, name)
	case p.applyTo != "all" && p.applyTo != "queues" && p.applyTo != typ+"_queues", !p.matches(c, name):
		return false
	case typ == "classic" && p.definition.has("queue-leader-locator") && c.before(4, 0):
		return false
	case typ == "classic" && (p.definition.has("max-in-memory-length") || p.definition.has("max-in-memory-bytes")) && !c.before(3, 12):
		return false
	}
	return !slices.ContainsFunc(disqualifyingKeys[typ], p.definition.has)
}

// settingSources holds the three sources of the settings of a queue or an exchange: arguments, policy and operator policy.
type settingSources struct {
	arguments        table
	prefix           string          // the prefix of a key among the arguments
	used             map[string]bool // arguments that have a counterpart
	policy, operator *policy         // each may be nil
	trial            bool            // the policies do not count as used
	byPolicy         []string        // see amqpnote.Note.Policy
	likeClient       bool            // see isLikeClient
}

func (c *importer) settings(typ, name string, arguments table) *settingSources {
	kind, prefix := "queue", "x-"
	if typ == "exchange" {
		kind = typ
		prefix = ""
	}
	winner := func(all []*policy) (won *policy) {
		for _, p := range all {
			switch {
			case won != nil && p.priority < won.priority:
				return won
			case !p.appliesTo(c, typ, name):
			case won == nil:
				won = p
				if !c.trial {
					p.applied++
				}
			default:
				c.omit(kind, name, "policy", "%.255q and %.255q have the same priority, so RabbitMQ takes either; the first is applied",
					won.name, p.name)
				return won
			}
		}
		return won
	}
	return &settingSources{arguments, prefix, map[string]bool{}, winner(c.policies), winner(c.operators), c.trial, nil, false}
}

// settingSource is one setting in one of its sources.
type settingSource struct {
	table
	key string
}

// sources returns the sources that have key, in this order: the arguments, the operator policy, the policy.
func (s *settingSources) sources(key string) (all []settingSource) {
	s.used[s.prefix+key] = true
	if s.arguments.has(s.prefix + key) {
		all = append(all, settingSource{s.arguments, s.prefix + key})
	}
	for _, p := range []*policy{s.operator, s.policy} {
		if p != nil && p.definition.has(key) {
			if !s.trial {
				p.used[key] = true
			}
			all = append(all, settingSource{p.definition, key})
			s.setByPolicy(key)
		}
	}
	return all
}

func (s *settingSources) setByPolicy(key string) {
	if !slices.Contains(s.byPolicy, s.prefix+key) {
		s.byPolicy = append(s.byPolicy, s.prefix+key)
	}
}

// first returns a string setting from the first source that has it.
func (s *settingSources) first(key string) (value string, ok bool) {
	all := s.sources(key)
	if len(all) == 0 {
		return "", false
	}
	return all[0].text(all[0].key), true
}

// policyFirst is like sources, for the settings in which a policy takes precedence over an argument.
func (s *settingSources) policyFirst(key string) []settingSource {
	all := s.sources(key)
	if len(all) > 1 && s.arguments.has(s.prefix+key) {
		return all[1:]
	}
	return all
}

// lowestLimit returns the lowest limit among sources. A negative value means no limit.
func lowestLimit(sources []settingSource, minimum int64) (lowest int64, ok bool) {
	for _, s := range sources {
		if n := s.number(s.key, minimum); !ok || lowest < 0 || n >= 0 && n < lowest {
			lowest = n
			ok = true
		}
	}
	return lowest, ok
}

// reportPolicies reports what became of each policy.
func (c *importer) reportPolicies() {
	for _, p := range slices.Concat(c.policies, c.operators) {
		if p.applied == 0 {
			c.omit(p.kind, p.name, "", "left out: it applies to nothing that is imported")
			continue
		}
		for _, key := range p.definition.keys() {
			if !p.used[key] {
				c.omit(p.kind, p.name, settingName(key), "left out: %s", whyUnsupported(key))
			}
		}
		if len(p.used) > 0 {
			c.omit(p.kind, p.name, "pattern", "applied to what is imported (%d), and not to what is declared later", p.applied)
		}
	}
}
