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

var browseCommand = Command{
	Name: "browse",
	Args: "[options] DIR QUEUE",
	Does: "lists messages without consuming them",
	Flags: slices.Concat([]Flag{
		{Name: "limit", Arg: "N", Default: 50, Usage: "at most N messages; 0: all; default 50, and all with -json"},
		{Name: "seq", Arg: "N", Default: uint64(0),
			Usage: "one message in full: headers, dead-letter history, the timeline of a durable job, and body"},
		{Name: "raw", Default: false, Usage: "with -seq: only the unmodified body, for a file or a pipe"},
	}, filterFlags),
	More:   "With -json each message is one line, with its whole body.\n" + "\n" + filterNotes,
	target: targetAPI,
	run:    browse,
}

func browse(c *call) error {
	filter := c.filter()
	seq := option[uint64](c, "seq")
	raw := option[bool](c, "raw")
	if err := c.target(1, 1); err != nil {
		return err
	}
	one, err := c.oneBySeq(seq, filter)
	n, errLimit := c.limit()
	switch {
	case err != nil || errLimit != nil:
		return firstError(err, errLimit)
	case raw && (one == "" || c.json):
		return errors.New("-raw needs -seq, and no -json")
	case raw && isTerminal(c.out):
		return errors.New("-raw does not write to a terminal, which would interpret escape sequences in the body: redirect the output")
	}
	return c.scanning(func(api *apiClient) error {
		if one != "" {
			return c.showOne(api, one, raw)
		}
		l := &listing{call: c, limit: n}
		err := l.end(l.scan(api, c.args[0], filter))
		if err == nil && l.count == 0 && !c.json {
			c.note("no messages")
		}
		return err
	})
}

func (c *call) showOne(api *apiClient, path string, raw bool) error {
	queue := c.args[0]
	var message withJSON[apiMessage]
	if err := api.getKnown(path, ofQueue(queue, nil), "seq", &message); err != nil {
		return err
	}
	m := message.v
	if m.Error != "" {
		c.status = exitCorrupt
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
		{"queue", quoteName(queue)}, {"seq", m.Seq}, {"id", quoteName(m.ID)}, {"state", m.State}, {"exchange", quoteName(m.Exchange)},
		{"routing key", quoteName(m.RoutingKey)}, {"group", quoteName(m.Group)}, {"priority", m.Priority},
		{m.arrivalLabel(), m.EnqueuedAt}, {"ready", m.ReadyAt}, {"expires", m.ExpiresAt}, {"deliveries", m.Deliveries},
		{"failures", m.Failures}, {"size", formatBytes(m.Size)},
		{"kind", quoteName(m.Kind)}, {"shard", quoteName(m.Shard)}, {"waiting", m.Waiting}, {"last error", m.lastError()},
		{"max retries", string(m.MaxRetries)}, {"backoff", string(m.Retry)}, {"progress", m.Progress.counts()},
		{"checkpoint", m.Progress.checkpoint()}, {"flow", quoteName(m.Flow)}, {"step", quoteName(m.Step)},
		{"orphan", describeOrphan(m.Orphan)}, {"suspended", m.LastEntry.suspension()},
	} {
		if field[1] != "" {
			t.row(field[0], field[1])
		}
	}
	for _, key := range m.MoreKeys {
		t.row("further key", quoteName(key))
	}
	if len(m.Properties) > 0 {
		t.row("properties", formatBytes(int64(len(m.Properties)))+"; -json shows them")
	}
	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		t.row("header", quoteName(name)+" = "+string(m.Headers[name]))
	}
	for _, d := range m.Deaths {
		t.row("died", fmt.Sprintf("%s in %s, %s, last at %s: %s", d.Reason, quoteName(d.Queue), counted(d.Count, "time"), d.Last,
			cmp.Or(d.Note, string(d.NoteBase64), "no note")))
	}
	return firstError(t.flush(), c.printTimeline(m.Journal), c.printBody(body))
}

// printBody prints a body or a result below its table: as lines of text, or as a hex dump.
func (c *call) printBody(body []byte) error {
	err := c.printLine("")
	s, binary := text(body)
	if binary != nil {
		s = hex.Dump(binary)
	}
	for line := range strings.Lines(s) {
		err = firstError(err, c.printLine("%s", strings.TrimSuffix(line, "\n")))
	}
	return err
}
