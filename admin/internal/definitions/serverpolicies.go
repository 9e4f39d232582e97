package definitions

import (
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	routing "github.com/boursemq/bourse/internal/route"
)

// policyLimit returns the range of a numeric key. A higher value counts as the maximum.
func policyLimit(key string) (_ amqpargs.Argument, numeric bool) {
	a := amqpargs.Named("x-" + key)
	return a, a.Policy && a.IsNumeric()
}

var applyToValues = []string{"all", "exchanges", "queues", "classic_queues", "quorum_queues", "streams"}

// policySet implements amqpdefs.Policies.
type policySet struct {
	version             string // File.version
	policies, operators []*policy
}

// serverPolicies validates every policy, since a queue that is declared later may be the first that it matches.
func (c *importer) serverPolicies() *policySet {
	for _, p := range slices.Concat(c.policies, c.operators) {
		if !slices.Contains(applyToValues, p.applyTo) && c.err == nil {
			c.err = invalid(strings.TrimSuffix(p.definition.path, "definition")+"apply-to", "is %.80q, want one of %q", p.applyTo,
				applyToValues)
		}
		for _, key := range p.definition.keys() {
			c.checkPolicyKey(p, key)
		}
	}
	return &policySet{version: c.version, policies: c.policies, operators: c.operators}
}

func (c *importer) checkPolicyKey(p *policy, key string) {
	t := p.definition
	limit, numeric := policyLimit(key)
	switch {
	case !t.has(key):
		c.omit(p.kind, p.name, settingName(key), reasonNull)
	case numeric:
		if t.number(key, limit.Min) > limit.Max {
			c.omit(p.kind, p.name, key, "counts as %d, which is the limit", limit.Max)
		}
	case key == "overflow":
		if !amqpargs.IsOverflow(t.text(key)) {
			t.fail(key, "drop-head, reject-publish or reject-publish-dlx")
		}
	case "x-"+key == model.ArgDelayedRetryType:
		if limit.Ignores(t.text(key)) {
			t.fail(key, retryTypes)
		}
	case key == "dead-letter-exchange", key == "dead-letter-routing-key", key == "alternate-exchange":
		if routing.ValidateKey(key, t.text(key)) != nil {
			t.fail(key, "a name of at most 255 bytes, without control characters")
		}
	case key == "dead-letter-strategy":
		if t.text(key) != "at-least-once" {
			c.omit(p.kind, p.name, key, "counts as at-least-once: there is no other strategy")
		}
	default:
		c.omit(p.kind, p.name, settingName(key), "left out: %s", whyUnsupported(key))
	}
}

// Apply uses the rules of an import, on an importer of its own that counts nothing.
func (set *policySet) Apply(typ, name string, declared amqpdefs.Arguments) (amqpdefs.Arguments, error) {
	c := &importer{
		File: &File{version: set.version}, omissionList: &omissionList{}, trial: true, policies: set.policies, operators: set.operators,
	}
	arguments := table{file: c.File, values: map[string]jsonc.Value{}}
	for key, value := range declared {
		arguments.values[key] = jsonc.Value(value)
	}
	s := c.settings(typ, name, arguments)
	if c.err != nil {
		return nil, c.err
	}
	names := amqpdefs.QueuePolicyArguments
	if typ == amqpdefs.ExchangeType {
		names = amqpdefs.ExchangePolicyArguments
	}
	effective := amqpdefs.Arguments{}
	maps.Copy(effective, declared)
	for _, argument := range names {
		key := strings.TrimPrefix(argument, s.prefix)
		sources := c.rankedSources(s, typ, key)
		limit, numeric := policyLimit(key)
		switch {
		case len(sources) == 0:
		case numeric:
			n, _ := lowestLimit(sources, math.MinInt64)
			effective[argument] = strconv.AppendInt(nil, min(n, limit.Max), 10)
		default:
			effective[argument], _ = json.Marshal(sources[0].text(sources[0].key)) // Marshal cannot fail for a string.
		}
	}
	// A policy may have these, where a declaration with them is refused.
	if effective["x-dead-letter-exchange"] == nil {
		delete(effective, "x-dead-letter-routing-key")
	}
	if string(effective["alternate-exchange"]) == `""` && declared["alternate-exchange"] == nil {
		delete(effective, "alternate-exchange")
	}
	return effective, nil
}

// rankedSources returns the sources of a setting that count, the one with precedence first.
func (c *importer) rankedSources(s *settingSources, typ, key string) []settingSource {
	if a := amqpargs.Named(s.prefix + key); a.DelayedRetry {
		return s.retrySources(a, typ)
	}
	if typ == "quorum" && (key == "overflow" || key == "expires" && c.before(4, 0)) {
		return s.policyFirst(key)
	}
	return s.sources(key)
}

const retryTypes = "all, failed, returned or disabled"

// retrySources is rankedSources for the arguments of a delayed retry. As in RabbitMQ, only quorum queues take them from a policy, and its
// type wins over the argument. Of the minimums of a policy and an operator policy, only the higher one counts.
func (s *settingSources) retrySources(a amqpargs.Argument, typ string) []settingSource {
	var declared, policies []settingSource
	if typ == "quorum" {
		policies = s.sources(strings.TrimPrefix(a.Name, s.prefix))
		if s.arguments.has(a.Name) {
			policies = policies[1:]
		}
	}
	value, _ := decodeHeader(s.arguments.values[a.Name])
	s.used[a.Name] = !a.Ignores(value)
	if s.used[a.Name] {
		declared = []settingSource{{s.arguments, a.Name}}
	}
	if a.Name == model.ArgDelayedRetryMin && len(policies) > 1 {
		byValue := func(x, y settingSource) int { return cmp.Compare(x.number(x.key, a.Min), y.number(y.key, a.Min)) }
		policies = []settingSource{slices.MaxFunc(policies, byValue)}
	}
	return append(policies, declared...)
}
