package admin

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/internal/backend"
)

// filterParams are the query parameters that select messages, both for browsing and for actions.
const filterParams = "state waiting id kind header text min_age_ms max_age_ms routing_key group_id died reason died_in note since until"

// filter holds the conditions that filterParams express. A message must pass all of them.
type filter struct {
	states       []bourse.State
	since, until bourse.Mark
	ids          []string
	now          time.Time
	// selected holds the selected messages that an action has not visited yet. It is nil if the action has no selections.
	selected      *selection
	visited       *selection                   // the messages that an action has visited
	readableOnly  bool                         // the action does not apply to unreadable messages
	narrows       bool                         // some parameter can exclude a message
	metadataTests []func(*bourse.Browsed) bool // these also work on an unreadable message
	contentTests  []func(*bourse.Browsed) bool
}

var (
	statesInJSON  = []string{"ready", "delayed", "unacked", "dying"} // from bourse.StateReady
	waitsInJSON   = []string{"scheduled", "retrying", "released", "suspended"}
	reasonsInJSON = []string{
		bourse.ReasonRejected, bourse.ReasonDeliveryLimit, bourse.ReasonExpired, bourse.ReasonMaxLength, bourse.ReasonCycle,
		bourse.ReasonUnroutable, bourse.ReasonOrphan,
	}
)

// newFilter reads the filter of r. It returns the first error in any parameter that was read so far, or the error from looking up the
// queue.
func (s *server) newFilter(r *request) (*filter, error) {
	f := &filter{now: s.clock.Now()}
	f.read(r, filterParams)
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	end, err := s.b.Mark(r.ctx, r.name)
	if err != nil {
		return nil, err
	}
	for param, m := range map[string]bourse.Mark{"since": f.since, "until": f.until} {
		if m != (bourse.Mark{}) && (m.Shards == "") != (end.Shards == "") {
			return nil, apierror.Invalid(param, "is the mark of another queue")
		}
	}
	if !r.query.Has("until") {
		f.until = end
	}
	if r.query.Get("since") == "now" {
		f.since = end
	}
	// A mark beyond the end predates a reset of the sequence numbers, as happens to transient messages at a restart.
	if f.since.Seq > end.Seq {
		f.since.Seq = 0
	}
	if f.since.TransientSeq > end.TransientSeq {
		f.since.TransientSeq = 0
	}
	return f, nil
}

// read adds the conditions of some of filterParams. An error goes to r.paramErr.
func (f *filter) read(r *request, params string) {
	for param := range strings.FieldsSeq(params) {
		values := r.query[param]
		// An empty value usually comes from a variable that was not set. Only routing keys and notes can be empty.
		if slices.Contains(values, "") && param != "routing_key" && param != "note" {
			r.reject(apierror.Invalid(param, "is empty"))
		} else if len(values) > 0 {
			f.narrows = f.narrows || !passesAll(param, values)
			r.reject(f.add(param, values))
		}
	}
}

// passesAll reports whether the values of a parameter match every possible message.
func passesAll(param string, values []string) bool {
	switch param {
	case "state":
		return !slices.ContainsFunc(statesInJSON, func(state string) bool { return !slices.Contains(values, state) })
	case "min_age_ms":
		age, ok := parseAge(values[0])
		return ok && age == 0
	}
	return false
}

// parseAge reads a number of milliseconds, or a duration with its unit.
func parseAge(text string) (time.Duration, bool) {
	if age, ok := apijson.ParseMillis(text); ok {
		return age, true
	}
	age, err := ParseDuration(text)
	return age, err == nil && age >= 0
}

func (f *filter) add(param string, values []string) (err error) {
	value := values[0]
	test := func(t func(*bourse.Browsed) bool) { f.contentTests = append(f.contentTests, t) }
	testMetadata := func(t func(*bourse.Browsed) bool) { f.metadataTests = append(f.metadataTests, t) }
	switch param {
	case "state":
		for _, name := range values {
			i, err := apijson.IndexOfName(param, name, statesInJSON)
			if err != nil {
				return err
			}
			f.states = append(f.states, bourse.StateReady+bourse.State(i))
		}
	case "waiting":
		for _, name := range values {
			if _, err := apijson.IndexOfName(param, name, waitsInJSON); err != nil {
				return err
			}
		}
		testMetadata(func(m *bourse.Browsed) bool { return slices.Contains(values, waitOf(m)) })
	case "id":
		f.ids = values
		ids := make(map[string]bool, len(values))
		for _, id := range values {
			ids[id] = true
		}
		test(func(m *bourse.Browsed) bool { return ids[m.ID] })
	case "kind":
		test(func(m *bourse.Browsed) bool { return slices.Contains(values, kindOf(&m.Message)) })
	case "header":
		for _, want := range values {
			test(func(m *bourse.Browsed) bool { return hasHeaderText(m.Headers, want) })
		}
	case "text":
		lower := foldCase([]byte(value))
		test(func(m *bourse.Browsed) bool { return hasTextAnywhere(m, lower) })
	case "min_age_ms", "max_age_ms":
		age, ok := parseAge(value)
		if !ok {
			return apierror.Invalid(param, "is %.40q, want a number of milliseconds, or a duration such as 90s or 7d", value)
		}
		minimum, maximum := age, time.Duration(math.MaxInt64)
		if param == "max_age_ms" {
			minimum = 0
			maximum = age
		}
		testMetadata(func(m *bourse.Browsed) bool {
			age := max(0, f.now.Sub(m.EnqueuedAt))
			return minimum <= age && age <= maximum
		})
	case "routing_key":
		test(func(m *bourse.Browsed) bool { return m.RoutingKey == value })
	case "group_id":
		test(func(m *bourse.Browsed) bool { return m.GroupID == value })
	case "died":
		_, err = apijson.IndexOfName(param, value, []string{"false", "true"})
		test(func(m *bourse.Browsed) bool { return (causeOfDeath(m).Reason != "") == (value == "true") })
	case "reason":
		_, err = apijson.IndexOfName(param, value, reasonsInJSON)
		testMetadata(func(m *bourse.Browsed) bool { return causeOfDeath(m).Reason == value || reasonForParking(m) == value })
	case "died_in":
		testMetadata(func(m *bourse.Browsed) bool { return causeOfDeath(m).Queue == value })
	case "note":
		testMetadata(func(m *bourse.Browsed) bool { c := causeOfDeath(m); return c.Reason != "" && c.matchesNote(value) })
	case "since":
		if value != "now" {
			f.since, err = parseMark(param, value)
		}
	case "until":
		f.until, err = parseMark(param, value)
	}
	return err
}

// narrow returns the context for a Browse or a Replay that need not read the messages which f excludes by their ID or its selection.
func (f *filter) narrow(ctx context.Context) context.Context {
	if f.selected != nil && f.selected.size() <= backend.MaxWanted {
		return backend.WithWanted(ctx, backend.Wanted{Numbers: f.selected.numbers()})
	}
	return backend.WithWanted(ctx, backend.Wanted{IDs: f.ids})
}

// matches reports whether m passes. A message that cannot be read passes no test of its content.
func (f *filter) matches(m *bourse.Browsed, readable bool) bool {
	return (len(f.states) == 0 || slices.Contains(f.states, m.State)) && f.until.Covers(m.Locator) && !f.since.Covers(m.Locator) &&
		f.passesTests(m, readable)
}

// passesTests is matches without the states and the marks.
func (f *filter) passesTests(m *bourse.Browsed, readable bool) bool {
	fails := func(test func(*bourse.Browsed) bool) bool { return !test(m) }
	return !slices.ContainsFunc(f.metadataTests, fails) &&
		(readable || len(f.contentTests) == 0) && !slices.ContainsFunc(f.contentTests, fails)
}

// visit is like matches, for an action. It accepts each message only once.
func (f *filter) visit(m *bourse.Browsed, readable bool) bool {
	return f.matches(m, readable) && (f.selected == nil || f.selected.take(m)) && f.visited.insert(m)
}

// exhausted reports whether an action has visited all selected messages.
func (f *filter) exhausted() bool { return f.selected != nil && len(f.selected.words) == 0 }

// waitOf says why m is waiting, as one of waitsInJSON. It is empty if m only waits for a consumer, or is not waiting.
func waitOf(m *bourse.Browsed) string {
	switch delayed := m.State == bourse.StateDelayed; {
	case isSuspended(m):
		return "suspended"
	case m.Failures > 0 && (delayed || m.State == bourse.StateReady):
		return "retrying"
	case delayed && m.Deliveries > 0:
		return "released"
	case delayed:
		return "scheduled"
	}
	return ""
}

// kindOf returns the kind of m as valid UTF-8, so that a kind that is copied from a JSON response works as a filter.
func kindOf(m *bourse.Message) string { return strings.ToValidUTF8(m.Kind(), "\uFFFD") }

// causeJSON says in which queue and why a message was last dead-lettered.
type causeJSON struct {
	Queue  string `json:"queue"`
	Reason string `json:"reason"`
	Note   string `json:"note"`
}

// causeOfDeath returns the cause of the last dead-lettering, or the zero value if there was none.
func causeOfDeath(m *bourse.Browsed) (c causeJSON) {
	if m.State == bourse.StateDying {
		c = causeJSON{m.Locator.Queue, m.Reason, m.Note}
	} else if deaths := m.Deaths; len(deaths) > 0 {
		if len(deaths) > 1 && reasonForParking(m) != "" { // The first entry says why it was parked, and the next why it died.
			deaths = deaths[1:]
		}
		c = causeJSON{deaths[0].Queue, deaths[0].Reason, deaths[0].Note}
	}
	c.Note = strings.ToValidUTF8(c.Note, "\uFFFD") // A note that is copied from a summary must work as a filter.
	return c
}

// reasonForParking says why m was parked instead of going to its queue's DeadLetter target. It is empty if m was not parked.
func reasonForParking(m *bourse.Browsed) string {
	if len(m.Deaths) > 0 && (m.Deaths[0].Reason == bourse.ReasonCycle || m.Deaths[0].Reason == bourse.ReasonUnroutable) {
		return m.Deaths[0].Reason
	}
	return ""
}

// hasHeaderText reports whether want is the name of a header, or name=value. A name may itself contain an equals sign.
func hasHeaderText(headers map[string]any, want string) bool {
	for name, value := range headers {
		if rest, ok := strings.CutPrefix(want, name); ok && (rest == "" || rest[0] == '=' && rest[1:] == headerAsText(value)) {
			return true
		}
	}
	return false
}

// headerAsText returns a header value as the API shows it, without quotes.
func headerAsText(value any) string {
	shown, _ := apijson.EncodeHeader(value)
	switch v := shown.(type) {
	case string:
		return v
	case float64:
		return string(valueInJSON(map[string]float64{"v": v}, "v"))
	}
	return fmt.Sprint(shown)
}

func markToJSON(m bourse.Mark) string {
	if m.Shards != "" {
		return m.Shards
	}
	return fmt.Sprintf("%d-%d", m.Seq, m.TransientSeq)
}

var markOfShards = regexp.MustCompile(`^\d{1,18}(\.\d{1,18})+$`)

func parseMark(param, text string) (bourse.Mark, error) {
	if markOfShards.MatchString(text) {
		return bourse.Mark{Shards: text}, nil
	}
	first, second, _ := strings.Cut(text, "-")
	seq, err := strconv.ParseUint(first, 10, 63)
	transient, err2 := strconv.ParseUint(second, 10, 63)
	if err != nil || err2 != nil {
		return bourse.Mark{}, apierror.Invalid(param, "is %.60q, want the mark from an earlier response", text)
	}
	return bourse.Mark{Seq: seq, TransientSeq: transient}, nil
}
