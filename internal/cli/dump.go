package cli

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// DumpFlags are the options of Call.Dump.
var DumpFlags = []Flag{
	{Name: "queue", Arg: "NAME", Default: "", Usage: "only messages of this queue"},
	{Name: "state", Arg: "STATE", Default: "", Usage: "only messages in this state: ready, delayed, unacked or dying"},
	{Name: "limit", Arg: "N", Default: 0, Usage: "at most N messages of each queue; 0: all"},
}

// DumpNotes explains what is not obvious in the output of dump.
const DumpNotes = `Text that is not UTF-8 is in Base64, in a field of its own: body_base64 for body, note_base64 for note,
last_error_base64 for last_error, and NoteBase64 for Note in deaths. Control characters are written as \u and four
digits, so that none reaches a terminal. properties_base64 is opaque metadata, such as the properties of AMQP.
journal is the timeline of a durable job. If a large value of it cannot be read, its entry has omitted_bytes, a warning
is printed, and the exit status is not 0.

Headers are strings, numbers and booleans. Where that does not show the type of a header, header_types has it:
  bytes   bytes, in Base64
  string  a string that is not UTF-8, in Base64
  time    a time; the year may be negative or have more than four digits
  float   a floating-point number that looks like an integer, or is "NaN", "+Inf" or "-Inf"
`

// dumpLine is one line of the output of bourse dump.
type dumpLine struct {
	Queue       string            `json:"queue"`
	Seq         uint64            `json:"seq"`
	State       string            `json:"state"`
	ID          string            `json:"id,omitempty"`
	Exchange    string            `json:"exchange,omitempty"`
	RoutingKey  string            `json:"routing_key,omitempty"`
	MoreKeys    []string          `json:"more_keys,omitempty"`
	Priority    uint8             `json:"priority,omitempty"`
	Level       int               `json:"level"`
	GroupID     string            `json:"group_id,omitempty"`
	Timestamp   time.Time         `json:"timestamp,omitzero"`
	Expiration  *float64          `json:"expiration_ms,omitempty"`
	TimeoutMS   float64           `json:"timeout_ms,omitempty"`
	MaxRetries  *int              `json:"max_retries,omitempty"`
	Retry       *dumpBackoff      `json:"retry,omitempty"`
	EnqueuedAt  time.Time         `json:"enqueued_at"`
	ReadyAt     time.Time         `json:"ready_at,omitzero"`
	ExpiresAt   time.Time         `json:"expires_at,omitzero"`
	Deliveries  int               `json:"deliveries"`
	Failures    int               `json:"failures"`
	LastError   string            `json:"last_error,omitempty"`
	LastBase64  []byte            `json:"last_error_base64,omitempty"`
	Reason      string            `json:"reason,omitempty"`
	Note        string            `json:"note,omitempty"`
	NoteBase64  []byte            `json:"note_base64,omitempty"`
	Headers     map[string]any    `json:"headers,omitempty"`
	HeaderTypes map[string]string `json:"header_types,omitempty"`
	Properties  []byte            `json:"properties_base64,omitempty"`
	Deaths      []death           `json:"deaths,omitempty"`
	Journal     bourse.Journal    `json:"journal,omitempty"`
	Body        string            `json:"body,omitempty"`
	Base64      []byte            `json:"body_base64,omitempty"`
	Error       string            `json:"error,omitempty"`
}

// dumpBackoff is a bourse.Backoff with the keys of the HTTP API.
type dumpBackoff struct {
	Min    float64   `json:"min_ms,omitempty"`
	Max    float64   `json:"max_ms,omitempty"`
	Factor float64   `json:"factor,omitempty"`
	Pauses []float64 `json:"pauses_ms,omitempty"`
	Jitter float64   `json:"jitter,omitempty"`
}

func inMillis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// setOverrides adds what m has in place of the settings of its queue. As in the HTTP API, NoWait and NoRetry are 0.
func (line *dumpLine) setOverrides(m *bourse.Message) {
	if m.TTL != 0 {
		line.Expiration = new(inMillis(max(0, m.TTL)))
	}
	if m.MaxRetries == bourse.NoRetry {
		line.MaxRetries = new(0)
	} else if m.MaxRetries != 0 {
		line.MaxRetries = new(m.MaxRetries)
	}
	if b := m.Retry; b != nil {
		line.Retry = &dumpBackoff{Min: inMillis(b.Min), Max: inMillis(b.Max), Factor: b.Factor, Jitter: b.Jitter}
		for _, pause := range b.Pauses {
			line.Retry.Pauses = append(line.Retry.Pauses, inMillis(pause))
		}
	}
}

// death is a bourse.Death whose Note may be in Base64.
type death struct {
	bourse.Death
	NoteBase64 []byte `json:",omitempty"`
}

func lineOf(m *bourse.Browsed, err error) dumpLine {
	line := dumpLine{
		Queue: m.Queue, Seq: m.Seq, State: m.State.String(), ID: m.ID, Exchange: m.Exchange, RoutingKey: m.RoutingKey, Level: m.Level,
		GroupID: m.GroupID, EnqueuedAt: m.EnqueuedAt, ReadyAt: m.ReadyAt, ExpiresAt: m.ExpiresAt, Deliveries: m.Deliveries,
		Failures: m.Failures, Reason: m.Reason, Priority: m.Priority, Timestamp: m.Timestamp,
		TimeoutMS: inMillis(m.Timeout), MoreKeys: m.MoreKeys, Properties: m.Properties, Journal: m.Journal,
	}
	line.setOverrides(&m.Message)
	line.Note, line.NoteBase64 = text([]byte(m.Note))
	line.LastError, line.LastBase64 = text([]byte(m.LastError))
	line.Headers, line.HeaderTypes = headers(m.Headers)
	for _, d := range m.Deaths {
		shown := death{Death: d}
		shown.Note, shown.NoteBase64 = text([]byte(d.Note))
		line.Deaths = append(line.Deaths, shown)
	}
	if err != nil {
		line.Error = err.Error()
	} else {
		line.Body, line.Base64 = text(m.Body)
	}
	return line
}

// text returns b as a string if it is valid UTF-8, and otherwise as bytes, which JSON encodes in Base64.
func text(b []byte) (string, []byte) {
	if utf8.Valid(b) {
		return string(b), nil
	}
	return "", b
}

// headers converts headers to values that JSON can hold. types names the types that the JSON does not reveal; see DumpNotes.
func headers(all map[string]any) (values map[string]any, types map[string]string) {
	values = make(map[string]any, len(all))
	types = make(map[string]string)
	for name, value := range all {
		values[name] = value
		switch v := value.(type) {
		case []byte:
			types[name] = "bytes"
		case string:
			if !utf8.ValidString(v) {
				values[name] = base64.StdEncoding.EncodeToString([]byte(v))
				types[name] = "string"
			}
		case time.Time:
			values[name] = v.Format(time.RFC3339Nano)
			types[name] = "time"
		case float64:
			if number, err := json.Marshal(v); err != nil {
				values[name] = strconv.FormatFloat(v, 'g', -1, 64)
				types[name] = "float"
			} else if !bytes.ContainsAny(number, ".e") {
				types[name] = "float"
			}
		}
	}
	return values, types
}

var states = map[string]bourse.State{
	"ready": bourse.StateReady, "delayed": bourse.StateDelayed, "unacked": bourse.StateUnacked, "dying": bourse.StateDying,
}

var dumpCommand = Command{
	Name:   "dump",
	Args:   "[-queue NAME] [-state ready|delayed|unacked|dying] [-limit N] DIR",
	Does:   "prints the messages as JSON, one per line",
	Flags:  DumpFlags,
	More:   DumpNotes,
	target: targetConnection,
	run:    dumpServed,
	direct: dumpDir,
}

// dumpDir dumps only one virtual host, since the lines do not name theirs.
func dumpDir(c *call) int {
	dirs, err := c.vhostDirs()
	if err != nil {
		return c.exit(exitError, err)
	}
	noteOtherVHosts(c.errs, dirs[1:])
	return c.exit(readOnly(c.dump)(c.ctx, dirs[0].Path, c.out))
}

// dump prints messages as lines of JSON.
func (c *call) dump(ctx context.Context, b *bourse.Broker, out io.Writer) (int, error) {
	browse := bourse.BrowseOptions{Limit: option[int](c, "limit")}
	onlyQueue := option[string](c, "queue")
	onlyState := option[string](c, "state")
	if onlyState != "" {
		state, ok := states[onlyState]
		if !ok {
			return exitError, fmt.Errorf("-state is %q, want ready, delayed, unacked or dying", onlyState)
		}
		browse.States = []bourse.State{state}
	}
	names := []string{onlyQueue}
	if onlyQueue == "" {
		all, err := statsOf(ctx, b)
		if err != nil {
			return exitError, err
		}
		names = nil
		for _, q := range all.Queues {
			names = append(names, q.Name)
		}
	}
	status := exitOK
	for _, name := range names {
		for m, err := range b.Browse(ctx, name, browse) {
			if m == nil {
				return exitError, err
			}
			if err != nil {
				status = exitCorrupt
			} else if lost := completeJournal(ctx, b, m); lost != nil {
				c.note("the journal of %s in %s lacks values: %v", quoteName(m.ID), quoteName(name), lost)
				status = max(status, statusOf(lost))
			}
			line, err := json.Marshal(lineOf(m, err))
			if err != nil {
				return exitError, err
			}
			if _, err := out.Write(append(escapeJSON(line), '\n')); err != nil {
				return exitError, err
			}
		}
	}
	return status, nil
}

// completeJournal fetches the large values that Browse has left out of the journal of m.
func completeJournal(ctx context.Context, b *bourse.Broker, m *bourse.Browsed) error {
	isOmitted := func(e bourse.JournalEntry) bool { return e.Omitted > 0 }
	if !slices.ContainsFunc(m.Journal, isOmitted) {
		return nil
	}
	q := bourse.JobQuery{ID: m.ID, Seq: m.Seq, Limit: 1}
	if m.Queue != m.Shard { // a search does not take the name of a shard
		q.Queues = []string{m.Queue}
	}
	for {
		page, err := b.Jobs(ctx, q)
		switch {
		case err != nil:
			return err
		case len(page.Jobs) > 0 && backend.LocatorOf(page.Jobs[0].Locator).QueueID == backend.LocatorOf(m.Locator).QueueID:
			m.Journal = page.Jobs[0].Journal
			if page.Unreadable > 0 || slices.ContainsFunc(m.Journal, isOmitted) {
				return bourse.ErrStorage
			}
			return nil
		case page.Next == "":
			return errors.New("the job has left its queue")
		}
		q.After = page.Next
	}
}

// escapeJSON escapes the control characters that package json leaves as they are: DEL, and U+0080 to U+009F, one of which starts an escape
// sequence on some terminals.
func escapeJSON(line []byte) []byte {
	var out []byte
	for {
		i := bytes.IndexFunc(line, unicode.IsControl)
		if i < 0 {
			return append(out, line...)
		}
		r, n := utf8.DecodeRune(line[i:])
		out = fmt.Appendf(append(out, line[:i]...), `\u%04x`, r)
		line = line[i+n:]
	}
}
