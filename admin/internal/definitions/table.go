package definitions

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/boursemq/bourse/admin/internal/jsonc"
)

// table is a JSON object in the file. A field of the wrong type reads as zero, and sets File.err.
type table struct {
	file   *File
	path   string
	values map[string]jsonc.Value
}

// table decodes the first level of an object. It is empty if v is of another kind.
func (f *File) table(path string, v jsonc.Value) table {
	return table{file: f, path: path, values: maps.Collect(v.Members())}
}

// try calls read and returns the error for the first invalid field that it meets. That error does not become File.err.
func (f *File) try(read func()) (err error) {
	earlier := f.err
	f.err = nil
	read()
	err = f.err
	f.err = earlier
	return err
}

func (t table) fail(key, want string) {
	if t.file.err != nil {
		return
	}
	var have string
	switch v := t.values[key]; v.Kind() {
	case jsonc.Null:
		have = "missing"
	case jsonc.String:
		have = fmt.Sprintf("%.80q", v.Text())
	case jsonc.Number, jsonc.Bool:
		have = fmt.Sprintf("%.80s", v)
	case jsonc.List:
		have = "a list"
	case jsonc.Object:
		have = "an object"
	}
	t.file.err = invalid(t.path+"."+key, "is %s, want %s", have, want)
}

func (t table) has(key string) bool { return t.values[key].Kind() != jsonc.Null }

func (t table) keys() []string { return slices.Sorted(maps.Keys(t.values)) }

func (t table) text(key string) string {
	if t.has(key) && t.values[key].Kind() != jsonc.String {
		t.fail(key, "a string")
	}
	return t.values[key].Text()
}

// required is like text, for a field that must be present.
func (t table) required(key string) string {
	if !t.has(key) {
		t.fail(key, "a string")
	}
	return t.text(key)
}

func (t table) flag(key string, missing bool) bool {
	switch v := t.values[key]; {
	case !t.has(key):
		return missing
	case string(v) == "true", v.Text() == "true":
		return true
	case string(v) != "false" && v.Text() != "false":
		t.fail(key, "true or false")
	}
	return false
}

func (t table) number(key string, minimum int64) int64 {
	if !t.has(key) {
		return 0
	}
	var s json.Number
	if v := t.values[key]; v.Kind() == jsonc.Number {
		s = json.Number(v)
	}
	n, err := s.Int64()
	if x, bad := s.Float64(); err != nil && bad == nil && x == math.Trunc(x) && math.Abs(x) <= 1<<53 { // such as 6e4
		n = int64(x)
		err = nil
	}
	switch {
	case err != nil:
		t.fail(key, "a whole number")
	case n < minimum:
		t.fail(key, fmt.Sprintf("at least %d", minimum))
	default:
		return n
	}
	return 0
}

// table returns a nested object. Some versions of RabbitMQ write objects as lists of pairs.
func (t table) table(key string) table {
	v := t.values[key]
	inner := t.file.table(t.path+"."+key, v)
	if t.has(key) && v.Kind() != jsonc.Object && v.Kind() != jsonc.List {
		t.fail(key, "an object")
	}
	for entry := range v.Entries() {
		name, value, ok := decodePair(entry)
		if !ok {
			t.fail(key, "an object")
			break
		}
		if inner.values[name] != nil {
			t.file.omissions.omit("file", "", "", "%s: the key %.80q is repeated, and only its last value counts", inner.path, name)
		}
		inner.values[name] = value
		if len(inner.values) > jsonLimits.ObjectKeys {
			t.fail(key, fmt.Sprintf("at most %d keys", jsonLimits.ObjectKeys))
			break
		}
	}
	return inner
}

// decodePair reads a list of a key and a value.
func decodePair(list jsonc.Value) (key string, value jsonc.Value, ok bool) {
	var pair [2]jsonc.Value
	n := 0
	for entry := range list.Entries() {
		if n == len(pair) {
			return "", nil, false
		}
		pair[n] = entry
		n++
	}
	if pair[0].Kind() != jsonc.String {
		return fmt.Sprintf("%.80s", pair[0]), pair[1], n == len(pair)
	}
	return pair[0].Text(), pair[1], n == len(pair)
}
