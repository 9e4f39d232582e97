package cli

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// shown is a message in a response of the API.
type shown struct {
	Ref, Seq, State, Exchange string
	Kind, Shard, Flow, Step   string
	ID                        string  `json:"message_id"`
	RoutingKey                string  `json:"routing_key"`
	Group                     string  `json:"group_id"`
	EnqueuedAt                string  `json:"enqueued_at"`
	ReadyAt                   string  `json:"ready_at"`
	ExpiresAt                 string  `json:"expires_at"`
	Age                       float64 `json:"age_ms"`
	Waiting                   string
	LastError                 string `json:"last_error"`
	LastErrorBase64           []byte `json:"last_error_base64"`
	Progress                  *progress
	MaxRetries                json.RawMessage `json:"max_retries"`
	Retry                     json.RawMessage
	Priority                  int
	Deliveries, Failures      int
	Headers                   map[string]json.RawMessage
	MoreKeys                  []string `json:"more_keys"`
	Properties                []byte   `json:"properties_base64"`
	Deaths                    []struct {
		Queue, Reason, Last, Note string
		NoteBase64                []byte `json:"note_base64"`
		Count                     int
	}
	Size      int64 `json:"body_size"`
	Body      string
	Base64    []byte `json:"body_base64"`
	Truncated bool   `json:"body_truncated"`
	Error     string
}

// preview returns the beginning of the body, on one line.
func (m shown) preview() string {
	switch {
	case m.Error != "":
		return "(" + m.Error + ")"
	case m.Base64 != nil:
		return shortened("hex "+hex.EncodeToString(m.Base64), 60)
	}
	return shortened(harmless(m.Body), 60)
}

func (m shown) lastError() string { return m.LastError + string(m.LastErrorBase64) }

// trouble returns the last error of m in its queue, or else the cause of its latest dead-lettering, on one line.
func (m shown) trouble() string {
	text := m.lastError()
	if text == "" && len(m.Deaths) > 0 {
		d := m.Deaths[0]
		text = strings.TrimSuffix(d.Reason+" in "+d.Queue+": "+d.Note+string(d.NoteBase64), ": ")
	}
	return cmp.Or(shortened(harmless(text), 60), "-")
}

// previewBytes returns how many bytes of each body to request.
func (c *call) previewBytes() string {
	if c.json {
		return "65536"
	}
	return "256"
}

// wholeBody returns the body of m, and fetches it if m has only its beginning.
func (api *client) wholeBody(queue string, m shown) (body []byte, err error) {
	if !m.Truncated {
		return append(m.Base64, m.Body...), nil
	}
	err = api.get("/queues/-/messages/"+url.PathEscape(m.Ref)+"/body", ofQueue(queue, nil), &body)
	return body, err
}

func isGone(err error) bool {
	refused, ok := errors.AsType[*refusal](err)
	return ok && (refused.Type == "not_found" || refused.Type == "queue_gone")
}

// printMessage prints m as a line of JSON, with its queue and its whole body. If m has left the queue before its body could be fetched, the
// line keeps body_truncated.
func (c *call) printMessage(api *client, queue string, m kept[shown]) error {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(m.text, &fields); err != nil {
		return err
	}
	line := map[string]any{"queue": queue}
	for name, value := range fields {
		line[name] = value
	}
	if m.v.Truncated {
		switch body, err := api.wholeBody(queue, m.v); {
		case isGone(err):
		case err != nil:
			return err
		default:
			maps.DeleteFunc(line, func(name string, _ any) bool { return strings.HasPrefix(name, "body") })
			line["body_size"] = len(body)
			if s, raw := text(body); raw == nil {
				line["body"] = s
			} else {
				line["body_base64"] = raw
			}
		}
	}
	return c.printJSON(line)
}

// listing prints messages or other items, as a table or as lines of JSON.
type listing struct {
	*call
	withQueue bool
	limit     int // 0: none
	count     int
	cut       bool // the limit was reached, and more messages match
	table     table
}

// limitFlag defines -limit, and returns a function that reads its value. The default is 50 for a table, and no limit with -json.
func (c *call) limitFlag() func() (int, error) {
	limit := c.flags.Int("limit", 50, "")
	return func() (int, error) {
		if c.json && !c.given("limit") {
			return 0, nil
		}
		return *limit, within("limit", *limit, 0, 1e9)
	}
}

// scan lists the messages of a queue that match.
func (l *listing) scan(api *client, queue string, filter url.Values) error {
	query := ofQueue(queue, filter)
	query.Set("preview", l.previewBytes())
	for {
		query.Set("limit", "1000")
		if l.limit > 0 {
			query.Set("limit", strconv.Itoa(min(l.limit-l.count+1, 1000)))
		}
		var page struct {
			Messages []kept[shown]
			Next     string
		}
		if err := api.getKnown("/queues/-/messages", query, "messages", &page); err != nil {
			return err
		}
		for _, m := range page.Messages {
			l.cut = l.limit > 0 && l.count == l.limit
			if l.cut {
				return nil
			}
			if err := l.add(api, queue, m); err != nil {
				return err
			}
		}
		query.Set("after", page.Next)
		if page.Next == "" {
			return nil
		}
	}
}

func (l *listing) add(api *client, queue string, message kept[shown]) error {
	m := message.v
	l.count++
	if m.Error != "" {
		l.status = damaged
	}
	if l.json {
		return l.printMessage(api, queue, message)
	}
	skip := 1
	queue = cmp.Or(m.Shard, queue)
	if l.withQueue || m.Shard != "" { // a seq needs the name of its shard
		skip = 0
	}
	if l.count == 1 {
		l.table = newTable(l.out, []any{"queue", "seq", "state", "age", "id", "kind", "failures", "error", "size", "body"}[skip:]...)
	}
	cells := []any{
		plain(queue), m.Seq, strings.TrimSpace(m.State + " " + m.Progress.counts()), age(m.Age), plain(m.ID), cmp.Or(plain(m.Kind), "-"),
		m.Failures, m.trouble(), amount(m.Size), m.preview(),
	}
	l.table.row(cells[skip:]...)
	if l.count%1000 == 0 {
		return l.table.flush()
	}
	return nil
}

// end flushes the table, even after an error, and returns err or else the error of the flush.
func (l *listing) end(err error) error {
	if l.table.w != nil {
		err = first(err, l.table.flush())
	}
	if l.cut {
		l.note("there are more than these %d; -limit 0 shows all", l.limit)
	}
	return err
}

const browseHelp = `  -limit N  at most N messages; 0: all; default 50, and all with -json
  -seq N    one message in full: headers, dead-letter history and body
  -raw      with -seq: only the unmodified body, for a file or a pipe

With -json each message is one line, with its whole body.

` + filterHelp

func browse(c *call) error {
	filter, limit, seq, raw := c.filterFlags(), c.limitFlag(), c.flags.Uint64("seq", 0, ""), c.flags.Bool("raw", false, "")
	if err := c.target(1, 1); err != nil {
		return err
	}
	one, err := c.oneBySeq(*seq, filter)
	n, errLimit := limit()
	switch {
	case err != nil || errLimit != nil:
		return first(err, errLimit)
	case *raw && (one == "" || c.json):
		return errors.New("-raw needs -seq, and no -json")
	case *raw && isTerminal(c.out):
		return errors.New("-raw does not write to a terminal, which would interpret escape sequences in the body: redirect the output")
	}
	return c.reading(func(api *client) error {
		if one != "" {
			return c.showOne(api, one, *raw)
		}
		l := &listing{call: c, limit: n}
		err := l.end(l.scan(api, c.args[0], filter))
		if err == nil && l.count == 0 && !c.json {
			c.note("no messages")
		}
		return err
	})
}

func (c *call) showOne(api *client, path string, raw bool) error {
	queue := c.args[0]
	var message kept[shown]
	if err := api.getKnown(path, ofQueue(queue, nil), "seq", &message); err != nil {
		return err
	}
	m := message.v
	if m.Error != "" {
		c.status = damaged
		return errors.New(m.Error)
	}
	if c.json {
		return c.printMessage(api, queue, message)
	}
	body, err := api.wholeBody(queue, m)
	if err != nil {
		return err
	}
	if raw {
		_, err := c.out.Write(body)
		return err
	}
	t := newTable(c.out)
	for _, field := range [][2]any{
		{"queue", plain(queue)}, {"seq", m.Seq}, {"id", plain(m.ID)}, {"state", m.State}, {"exchange", plain(m.Exchange)},
		{"routing key", plain(m.RoutingKey)}, {"group", plain(m.Group)}, {"priority", m.Priority}, {"enqueued", m.EnqueuedAt},
		{"ready", m.ReadyAt}, {"expires", m.ExpiresAt}, {"deliveries", m.Deliveries}, {"failures", m.Failures}, {"size", amount(m.Size)},
		{"kind", plain(m.Kind)}, {"shard", plain(m.Shard)}, {"waiting", m.Waiting}, {"last error", m.lastError()},
		{"max retries", string(m.MaxRetries)}, {"backoff", string(m.Retry)}, {"progress", m.Progress.counts()},
		{"checkpoint", m.Progress.checkpoint()}, {"flow", plain(m.Flow)}, {"step", plain(m.Step)},
	} {
		if field[1] != "" {
			t.row(field[0], field[1])
		}
	}
	for _, key := range m.MoreKeys {
		t.row("further key", plain(key))
	}
	if len(m.Properties) > 0 {
		t.row("properties", amount(int64(len(m.Properties)))+"; -json shows them")
	}
	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		t.row("header", plain(name)+" = "+string(m.Headers[name]))
	}
	for _, d := range m.Deaths {
		t.row("died", fmt.Sprintf("%s in %s, %s, last at %s: %s", d.Reason, plain(d.Queue), counted(d.Count, "time"), d.Last,
			cmp.Or(d.Note, string(d.NoteBase64), "no note")))
	}
	return first(t.flush(), c.printBody(body))
}

// printBody prints a body or a result below its table: as lines of text, or as a hex dump.
func (c *call) printBody(body []byte) error {
	err := c.say("")
	s, binary := text(body)
	if binary != nil {
		s = hex.Dump(binary)
	}
	for line := range strings.Lines(s) {
		err = first(err, c.say("%s", strings.TrimSuffix(line, "\n")))
	}
	return err
}

const findHelp = `  -queue NAME  search only this queue; default: all queues
  -limit N     at most N messages; 0: all; default 50, and all with -json

There is no index, so the command scans the messages. The exit status is 2 if none is found.

` + filterHelp

func find(c *call) error {
	filter, limit, only := c.filterFlags(), c.limitFlag(), c.flags.String("queue", "", "")
	if err := c.target(0, 1000); err != nil {
		return err
	}
	for _, id := range c.args {
		filter.Add("id", id)
	}
	n, err := limit()
	if err != nil {
		return err
	}
	if len(filter) == 0 {
		return errors.New("pass an id, or a filter such as -text; see bourse help find")
	}
	return c.reading(func(api *client) (err error) {
		l := &listing{call: c, limit: n, withQueue: true}
		if c.given("queue") {
			err = l.scan(api, *only, filter)
		} else {
			err = l.scanAll(api, filter)
		}
		if err == nil && l.count == 0 {
			return errors.New("no message matches")
		}
		return l.end(err)
	})
}

// scanAll scans all queues. It includes those that are listed as empty, since the list may be a second old.
func (l *listing) scanAll(api *client, filter url.Values) error {
	queues, err := api.queues("name", allQueues)
	for _, q := range queues {
		if err := l.scan(api, q.v.Name, filter); l.cut || err != nil && !isGone(err) {
			return err
		}
	}
	return err
}
