package model

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Fingerprint identifies a step with its message. It is never 0, which stands for a step from before machine.RulesFlowChecks.
//
// Fingerprints are stored, so neither the formula nor the list of trace headers may change. They leave out what differs between two
// attempts to submit the same step: trace headers, points in time, and computed durations.
func Fingerprint(s *NewStep, m *Message) uint64 {
	var room [512]byte
	b := wire.AppendString(wire.AppendString(room[:0], s.Name), m.RoutingKey)
	after := s.After
	if len(after) > 1 {
		after = slices.Compact(slices.Sorted(slices.Values(after)))
	}
	b = wire.AppendUvarint(b, uint64(len(after)))
	for _, name := range after {
		b = wire.AppendString(b, name)
	}
	for _, d := range [...]time.Duration{s.Delay, m.TTL, m.Timeout} {
		if d > 0 && d%time.Millisecond != 0 { // such a value comes from a clock or from jitter
			d = 0
		}
		b = wire.AppendVarint(b, int64(d))
	}
	b = wire.AppendString(append(b, m.Priority), m.GroupID)
	b = wire.AppendBool(b, m.OwnRetries())
	if m.OwnRetries() {
		b = appendJob(b, m, Carried{})
	}
	b = route.AppendHeaders(wire.AppendBytes(b, m.Properties), stableHeaders(m.Headers))
	b = wire.AppendUvarint(b, uint64(len(m.Body)))
	if len(m.Body) <= len(room)/2 {
		b = append(b, m.Body...)
	} else {
		body := sha256.Sum256(m.Body)
		b = append(b, body[:]...)
	}
	if s.OnDead != 0 {
		b = append(b, byte(s.OnDead))
	}
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// traceHeaders has the prefixes of the headers in which W3C Trace Context and the common tracers propagate a trace.
var traceHeaders = [...]string{
	"traceparent", "tracestate", "x-b3-", "uber-trace-id", "uberctx-", "ot-tracer-", "ot-baggage-", "x-amzn-trace-id",
	"x-cloud-trace-context", "grpc-trace-bin", "x-datadog-", "sentry-trace", "elastic-apm-traceparent", "newrelic",
}

func isTraceHeader(name string) bool {
	name = strings.ToLower(name)
	begins := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return name == "baggage" || name == "b3" || slices.ContainsFunc(traceHeaders[:], begins)
}

// stableHeaders returns the headers that count for a fingerprint.
func stableHeaders(h map[string]any) map[string]any {
	if _, ok := h[KindHeader]; ok && len(h) == 1 {
		return h
	}
	stable := make(map[string]any, len(h))
	for _, name := range slices.Sorted(maps.Keys(h)) {
		_, isTime := h[name].(interface{ UnixNano() int64 }) // among header values, only times have this method
		if !isTime && name != FlowHeader && name != FlowRunHeader && !isTraceHeader(name) {
			stable[name] = h[name]
		}
	}
	return stable
}
