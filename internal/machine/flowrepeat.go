package machine

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// An addition may be a repeat, after a timeout or a crash. Each step has a fingerprint, so the proposer can compare an addition with its
// flow before it proposes anything (Queue.Compare). It then proposes only the new steps, together with the sum of the fingerprints that it
// has seen. If the flow has another sum by then, the command is stale. So two submitters cannot interleave different steps, and no command
// of an addition is stored behind one that was refused.

// Fingerprint identifies a step with its message. It is never 0, which stands for a step that an earlier release has stored.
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
		if d > 0 && d%time.Millisecond != 0 { // it comes from a clock or from jitter
			d = 0
		}
		b = wire.AppendVarint(b, int64(d))
	}
	b = wire.AppendString(append(b, m.Priority), m.GroupID)
	b = wire.AppendBool(b, m.OwnRetries())
	if m.OwnRetries() {
		b = appendJob(b, m, "")
	}
	b = route.AppendHeaders(wire.AppendBytes(b, m.Properties), stableHeaders(m.Headers))
	b = wire.AppendUvarint(b, uint64(len(m.Body)))
	if len(m.Body) <= len(room)/2 {
		b = append(b, m.Body...)
	} else {
		body := sha256.Sum256(m.Body)
		b = append(b, body[:]...)
	}
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// traceHeaders has the beginnings of the headers in which W3C Trace Context and the common tracers propagate a trace.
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
		_, isTime := h[name].(interface{ UnixNano() int64 }) // of the types of headers, only times have that method
		if !isTime && name != FlowHeader && name != FlowRunHeader && !isTraceHeader(name) {
			stable[name] = h[name]
		}
	}
	return stable
}

// Comparison is the result of Queue.Compare.
type Comparison struct {
	Exists    bool
	Over      bool // its retention is over, and the next tick forgets it; nothing was compared
	Run       int64
	Sum       uint64        // for StepChecks.Sum
	Open      bool          // the flow waits for more steps from its submitter
	Idle      time.Duration // since the last addition, if it is open
	New       []int         // the indexes of the steps that the flow does not have
	Different []int         // the indexes of the steps that their parent has added before with another fingerprint
}

// Compare compares an addition with the flow that has its id. The error matches ErrPrecondition if a submitter's steps are not a repeat or
// a continuation of that flow. q is ParkingQueue.
func (q *Queue) Compare(a *FlowAddition, fingerprints []uint64, now Instant) (c Comparison, err error) {
	g := q.graph()
	var f flow
	if g != nil {
		f, c.Exists = g.find(KeyOf([]byte(a.Flow)))
	}
	if !c.Exists || a.Parent != "" && a.Run != f.run {
		for i := range a.Steps {
			c.New = append(c.New, i)
		}
		return c, nil
	}
	if a.Parent == "" && f.over(now) {
		return Comparison{Over: true}, nil
	}
	c.Run = f.run
	c.Sum = f.sum
	var parent StepKey
	if a.Parent != "" {
		parent = stepKeyOf(a.Parent)
	} else if err := g.compareWhole(&f, a); err != nil {
		return c, err
	} else if f.phase == flowOpen {
		c.Open = true
		c.Idle = time.Duration(now - f.at)
	}
	highest := g.highestNumber(&f)
	for i := range a.Steps {
		name := a.Steps[i].Name
		key := stepKeyOf(name)
		had, ok := step{}, false
		if key&namedStep != 0 || key <= highest {
			had, ok = g.step(&f, key)
		}
		ok = ok && had.parent() == parent && (had.about == nil || had.about.name == name)
		forgotten := !ok && parent == 0 && f.forgottenSubmitted > 0 && a.Before+i < int(f.submitted)
		switch {
		case ok && (had.fingerprint == 0 || had.fingerprint == fingerprints[i]):
		case ok && parent != 0:
			c.Different = append(c.Different, i)
		case ok:
			return c, errtext.Errorf("%w: the flow with this ID has a step %q with other arguments or settings; "+
				"repeat the same steps in the same order, or use another ID", engine.ErrPrecondition, name)
		case forgotten && f.Digest != 0: // the digest has vouched for it
		case forgotten:
			return c, errtext.Errorf("%w: job %s of the batch with this ID is done, and cannot be compared, since it was forgotten to "+
				"save memory", engine.ErrPrecondition, name)
		case parent == 0 && !c.Open:
			return c, errFlowClosed(name)
		default:
			c.New = append(c.New, i)
		}
	}
	return c, nil
}

var errOtherSettings = errtext.Errorf("%w: a flow with other steps, arguments or settings has this ID; use another ID",
	engine.ErrPrecondition)

func errFlowClosed(step string) error {
	return errtext.Errorf("%w: a flow with this ID has no step %q, and was closed or cancelled; use another ID",
		engine.ErrPrecondition, step)
}

// compareWhole finds the differences that no single step of a submitter shows.
func (g *graph) compareWhole(f *flow, a *FlowAddition) error {
	if f.FlowSettings != a.FlowSettings {
		return errOtherSettings
	}
	if missing := int(f.submitted) - a.Before - len(a.Steps); a.Close && missing > 0 {
		return errtext.Errorf("%w: the flow with this ID has more steps, and the repeat lacks %d; repeat all of them, or use another ID",
			engine.ErrPrecondition, missing)
	}
	if a.Before > 0 || f.Digest != 0 {
		return nil
	}
	hasJobs := f.counts != [stepStates]uint32{}
	for _, name := range [...]string{StepOnSuccess, StepOnEnd} { // a batch begins with them
		_, stored := g.step(f, stepKeyOf(name))
		given := slices.ContainsFunc(a.Steps, func(s NewStep) bool { return s.Name == name })
		if stored && !given || given && !stored && hasJobs {
			return errtext.Errorf("%w: the batch with this ID has another %s; use another ID", engine.ErrPrecondition, name)
		}
	}
	return nil
}

// StepChecks is what a CmdFlowAdd carries under RulesFlowChecks.
type StepChecks struct {
	Sum          uint64   // of the fingerprints of the submitter's steps that the flow must have; ignored for the steps of a parent
	Fingerprints []uint64 // of each step of the command
	Broker       FlowBroker
}

// FlowBroker is what the flows know of the broker that has added steps last.
type FlowBroker struct {
	MaxDoneBytes int64 // the limit of flowtrim.go; above 0
	RealTime     bool  // its clock is not that of a test, so a tick that is very late means an outage
}

// checkedAddition is the head of a CmdFlowAdd.
type checkedAddition struct {
	FlowAddition
	checks *StepChecks // nil: it is from before RulesFlowChecks, or only keeps the flow open
}

// stale reports whether the proposer of a has compared it with other steps than f has now.
func (a *checkedAddition) stale(f *flow) bool {
	return a.checks != nil && a.Parent == "" && (len(a.Steps) > 0 || a.Close) && a.checks.Sum != f.sum
}

func (a *checkedAddition) fingerprint(i int) uint64 {
	if a.checks == nil {
		return 0
	}
	return a.checks.Fingerprints[i]
}

func (c *StepChecks) appendTo(dst []byte) []byte {
	dst = wire.AppendUint64(c.Broker.appendTo(dst), c.Sum)
	for _, x := range c.Fingerprints {
		dst = wire.AppendUint64(dst, x)
	}
	return dst
}

func decodeStepChecks(r *wire.Reader, steps int) *StepChecks {
	c := &StepChecks{Broker: decodeFlowBroker(r), Sum: r.Uint64(), Fingerprints: make([]uint64, steps)}
	for i := range c.Fingerprints {
		c.Fingerprints[i] = r.Uint64()
	}
	if c.Broker.MaxDoneBytes == 0 {
		r.Fail()
	}
	return c
}

func (b FlowBroker) appendTo(dst []byte) []byte {
	return wire.AppendBool(wire.AppendVarint(dst, b.MaxDoneBytes), b.RealTime)
}

func decodeFlowBroker(r *wire.Reader) FlowBroker {
	b := FlowBroker{MaxDoneBytes: r.Varint(), RealTime: r.Bool()}
	if b.MaxDoneBytes < 0 {
		r.Fail()
	}
	return b
}
