package cli

import (
	"encoding/json"
	"net/url"
	"time"
)

// queryFlags defines options that become query parameters of the same name, which the API validates. Parsing them fills the returned query.
func (c *call) queryFlags(names ...string) url.Values {
	query := url.Values{}
	for _, name := range names {
		c.flags.Func(name, "", func(value string) error { query.Add(name, value); return nil })
	}
	return query
}

// listPages prints a list that the API returns in pages: the items in the field key, and a cursor in the field next.
func listPages[T any](c *call, limit func() (int, error), path string, query url.Values, key string, heads []any,
	cells func(T) []any) error {
	n, err := limit()
	if err != nil {
		return err
	}
	return c.reading(func(api *client) error {
		return readPages(&listing{call: c, limit: n}, api, path, query, key, heads, cells)
	})
}

func readPages[T any](l *listing, api *client, path string, query url.Values, key string, heads []any, cells func(T) []any) error {
	for !l.cut {
		var page map[string]json.RawMessage
		var items []kept[T]
		if err := api.getKnown(path, query, key, &page); err != nil {
			return l.end(err)
		}
		if err := json.Unmarshal(page[key], &items); err != nil {
			return l.end(err)
		}
		for _, item := range items {
			l.cut = l.limit > 0 && l.count == l.limit
			if l.cut {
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
