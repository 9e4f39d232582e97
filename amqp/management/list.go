package management

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/internal/rabbitmq/pcre"
	"github.com/boursemq/bourse/internal/server/httplimit"
)

const (
	defaultPageSize = 100
	maxPageSize     = 500
	maxSortKeys     = 8
	// maxPatternSize is in instructions. An alternative of 100 names of 20 characters fits.
	maxPatternSize = 5000
)

// item is an element of a list. Its object is built when it is needed, so that a long answer takes little memory.
type item struct {
	name  string
	build func() object
}

// selection is what the parameters of a list ask for. As in RabbitMQ, only page turns on the filter and the pagination.
type selection struct {
	page, size int          // 0 without pagination
	matches    pcre.Matcher // nil: every name does
}

func (r *request) selection() (s selection, err error) {
	if !r.query.Has("page") {
		return s, nil
	}
	s.page, err = strconv.Atoi(r.query.Get("page"))
	s.size = defaultPageSize
	size := "undefined"
	if err == nil && r.query.Has("page_size") {
		size = r.query.Get("page_size")
		s.size, err = strconv.Atoi(size)
	}
	switch {
	case err != nil:
		return s, badRequest("Pagination parameters are invalid")
	case s.page < 1 || s.size < 1 || s.size > maxPageSize:
		return s, &refusal{http.StatusBadRequest, "invalid_pagination_parameters",
			fmt.Sprintf("Invalid pagination parameters: page number %d, page size %s", s.page, size)}
	}
	s.matches, err = r.nameFilter()
	return s, err
}

// nameFilter returns nil if the request has none. Both kinds ignore case, and may match anywhere in a name.
func (r *request) nameFilter() (pcre.Matcher, error) {
	text := r.query.Get("name")
	switch {
	case text == "":
		return nil, nil
	case r.query.Get("use_regex") != "true":
		text = strings.ToLower(text)
		return func(name string) (bool, error) { return strings.Contains(strings.ToLower(name), text), nil }, nil
	}
	matches, err := pcre.Options{MaxSize: maxPatternSize, IgnoreCase: true}.Compile(text, new(int))
	if err != nil {
		return nil, badPattern(err)
	}
	return matches, nil
}

func badPattern(cause error) error {
	return badRequest(fmt.Sprintf("the regular expression in name cannot be used: %.300s", cause))
}

// filtered returns the items whose names match, in the memory of all.
func filtered[T any](r *request, s selection, all []T, nameOf func(T) string) ([]T, error) {
	if s.matches == nil {
		return all, r.ctx.Err()
	}
	kept := all[:0]
	for _, x := range all {
		if err := r.ctx.Err(); err != nil {
			return nil, err
		}
		matches, err := s.matches(nameOf(x))
		if err != nil {
			return nil, badPattern(err)
		}
		if matches {
			kept = append(kept, x)
		}
	}
	return kept, nil
}

// limited returns a route that waits for its turn. A list is in memory until its client has read it, and must not keep others from asking
// for one queue, or for a health check.
func limited(list func(*request) error) func(*request) error {
	return func(r *request) error {
		if err := httplimit.Reserve(r.ctx, 1); err != nil { // the lists of all virtual hosts share their statistics
			return err
		}
		if err := r.handler.lists.acquire(r.ctx); err != nil {
			return err
		}
		defer r.handler.lists.release()
		return list(r)
	}
}

// pagedList answers with a list for which RabbitMQ has a filter and pages. items are in their default order.
func (r *request) pagedList(items []item) error {
	s, err := r.selection()
	if err != nil {
		return err
	}
	total := len(items)
	items, err = filtered(r, s, items, func(i item) string { return i.name })
	if err != nil {
		return err
	}
	return r.page(s, items, total)
}

// list answers with all items.
func (r *request) list(items []item) error { return r.page(selection{}, items, len(items)) }

// page answers with the items that have passed the filter, or with one page of them.
func (r *request) page(s selection, items []item, total int) error {
	if err := r.sort(items); err != nil {
		return err
	}
	if s.page == 0 {
		return r.stream("", items, "")
	}
	count := len(items)
	pages := (count + s.size - 1) / s.size
	if s.page > max(pages, 1) {
		return &refusal{http.StatusBadRequest, "page_out_of_range",
			fmt.Sprintf("Page out of range, page: %d page size: %d, len: %d", s.page, s.size, count)}
	}
	items = items[(s.page-1)*s.size : min(s.page*s.size, count)]
	head := fmt.Sprintf(`{"filtered_count":%d,"item_count":%d,"page":%d,"page_count":%d,"page_size":%d,"total_count":%d,"items":`,
		count, len(items), s.page, pages, s.size, total)
	return r.stream(head, items, "}")
}

// stream writes items as an array, between head and tail.
func (r *request) stream(head string, items []item, tail string) error {
	r.begin(http.StatusOK)
	if r.Method == http.MethodHead {
		return nil
	}
	out := bufio.NewWriter(r.w) // it keeps its first error, which means that the client is gone
	encoder := json.NewEncoder(out)
	fmt.Fprint(out, head, "[")
	for i, next := range items {
		if i > 0 {
			fmt.Fprint(out, ",")
		}
		if encoder.Encode(r.columns.of(next.build())) != nil {
			return nil
		}
	}
	fmt.Fprintln(out, "]"+tail)
	_ = out.Flush()
	return nil
}

// sort applies the parameters sort and sort_reverse. Items with equal keys keep their order.
func (r *request) sort(items []item) error {
	if paths := strings.Split(r.query.Get("sort"), ","); len(paths) > maxSortKeys {
		return badRequest(fmt.Sprintf("sort has more than %d fields", maxSortKeys))
	} else if paths[0] != "" {
		if err := r.sortBy(items, paths); err != nil {
			return err
		}
	}
	if r.query.Get("sort_reverse") == "true" {
		slices.Reverse(items)
	}
	return nil
}

func (r *request) sortBy(items []item, paths []string) error {
	type keyed struct {
		item
		keys []sortKey
	}
	all := make([]keyed, len(items))
	for i := range items {
		if err := r.ctx.Err(); err != nil {
			return err
		}
		all[i].item = items[i]
		o := items[i].build()
		for _, path := range paths {
			all[i].keys = append(all[i].keys, sortKeyOf(o, path))
		}
	}
	slices.SortStableFunc(all, func(a, b keyed) int { return slices.CompareFunc(a.keys, b.keys, sortKey.compare) })
	for i := range all {
		items[i] = all[i].item
	}
	return nil
}

// sortKey is the value of a field. A missing field sorts like 0, and numbers come before texts.
type sortKey struct {
	text   string
	number float64
}

func (a sortKey) compare(b sortKey) int {
	return cmp.Or(cmp.Compare(a.text, b.text), cmp.Compare(a.number, b.number))
}

func sortKeyOf(o object, path string) sortKey {
	name, rest, nested := strings.Cut(path, ".")
	if inner, ok := o[name].(object); ok && nested {
		return sortKeyOf(inner, rest)
	}
	switch v := reflect.ValueOf(o[name]); {
	case v.CanInt():
		return sortKey{number: float64(v.Int())}
	case v.CanUint():
		return sortKey{number: float64(v.Uint())}
	case v.CanFloat():
		return sortKey{number: v.Float()}
	case v.Kind() == reflect.String, v.Kind() == reflect.Bool:
		return sortKey{text: fmt.Sprint(o[name])}
	}
	return sortKey{}
}
