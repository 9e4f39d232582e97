package cli

import (
	"cmp"
	"encoding/json"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// queryOf returns the values of options as query parameters of the same name, which the API validates.
func (c *call) queryOf(names ...string) url.Values {
	query := url.Values{}
	for _, name := range names {
		for _, value := range c.values(name) {
			query.Add(name, value)
		}
	}
	return query
}

// listPages prints a list that the API returns in pages: the items in the field key, and a cursor in the field next.
func listPages[T any](c *call, path string, query url.Values, key string, heads []any,
	cells func(T) []any) error {
	n, err := c.limit()
	if err != nil {
		return err
	}
	return c.scanning(func(api *apiClient) error {
		return readPages(&listing{call: c, limit: n}, api, path, query, key, heads, cells)
	})
}

func readPages[T any](l *listing, api *apiClient, path string, query url.Values, key string, heads []any, cells func(T) []any) error {
	for !l.truncated {
		var page map[string]json.RawMessage
		var items []withJSON[T]
		if err := api.getKnown(path, query, key, &page); err != nil {
			return l.end(err)
		}
		if err := json.Unmarshal(page[key], &items); err != nil {
			return l.end(err)
		}
		if unreadable := page["unreadable"]; unreadable != nil {
			l.note("%s of the %s cannot be read in full", unreadable, key)
			l.status = exitCorrupt
		}
		if queues := page["unavailable"]; queues != nil {
			l.note("these queues have no majority, and are left out: %s", queues)
			l.status = exitError
		}
		for _, item := range items {
			l.truncated = l.limit > 0 && l.count == l.limit
			if l.truncated {
				break
			}
			if err := l.print(item, heads, cells(item.v)); err != nil {
				return err
			}
		}
		var next string
		if json.Unmarshal(page["next"], &next) != nil || next == "" {
			break
		}
		query.Set("after", next)
	}
	if l.count == 0 && !l.json {
		l.note("no %s", key)
	}
	return l.end(nil)
}

// print adds an item as a line of JSON, or as a row of the table.
func (l *listing) print(item any, heads, cells []any) error {
	l.count++
	if l.json {
		return l.printJSON(item)
	}
	if l.count == 1 {
		l.table = newTable(l.out, heads...)
	}
	l.table.row(cells...)
	if l.count%1000 == 0 {
		return l.table.flush()
	}
	return nil
}

// localTime formats a time from the API in the local time zone, or returns "-" if there is none.
func localTime(text string) string {
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return "-"
	}
	return at.Local().Format(time.DateTime)
}

// listing prints messages or other items, as a table or as lines of JSON.
type listing struct {
	*call
	withQueue bool
	limit     int // 0: none
	count     int
	truncated bool // the limit was reached, and more messages match
	table     table
}

// limit returns the value of -limit. Its default does not apply to -json.
func (c *call) limit() (int, error) {
	if c.json && !c.given("limit") {
		return 0, nil
	}
	limit := option[int](c, "limit")
	return limit, checkRange("limit", limit, 0, 1e9)
}

// scan lists the messages of a queue that match.
func (l *listing) scan(api *apiClient, queue string, filter url.Values) error {
	query := ofQueue(queue, filter)
	query.Set("preview", l.previewBytes())
	for {
		query.Set("limit", "1000")
		if l.limit > 0 {
			query.Set("limit", strconv.Itoa(min(l.limit-l.count+1, 1000)))
		}
		var page struct {
			Messages []withJSON[apiMessage]
			Next     string
		}
		if err := api.getKnown("/queues/-/messages", query, "messages", &page); err != nil {
			return err
		}
		for _, m := range page.Messages {
			l.truncated = l.limit > 0 && l.count == l.limit
			if l.truncated {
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

func (l *listing) add(api *apiClient, queue string, message withJSON[apiMessage]) error {
	m := message.v
	l.count++
	if m.Error != "" {
		l.status = exitCorrupt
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
	state := m.State
	if m.Waiting == "suspended" {
		state = m.Waiting
	}
	cells := []any{
		quoteName(queue), m.Seq, strings.TrimSpace(state+" "+m.Progress.counts()) + m.LastEntry.mark() + m.orphanMark(), formatAge(m.Age),
		quoteName(m.ID), cmp.Or(quoteName(m.Kind), "-"), m.Failures, m.errorText(), formatBytes(m.Size), m.preview(),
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
		err = firstError(err, l.table.flush())
	}
	if l.truncated {
		l.note("there are more than these %d; -limit 0 shows all", l.limit)
	}
	return err
}
