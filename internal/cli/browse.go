package cli

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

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
