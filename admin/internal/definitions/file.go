package definitions

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/internal/errtext"
)

// File is a definitions file whose syntax and limits are checked. Its entries are decoded one at a time, when they are used.
type File struct {
	lists     map[string][]jsonc.Value
	top       table
	version   string // the version of the RabbitMQ that wrote it; may be empty
	host      string // the virtual host, if the file covers only one and names it
	exported  bool   // bourse wrote it
	omissions *omissionList
	err       error // the error for the first invalid field

	only map[string][]int // if not nil, the indexes of the entries that count, for each list
}

var (
	listNames = []string{
		"vhosts", "exchanges", "queues", "bindings", "policies", "parameters", "global_parameters", "users", "permissions",
		"topic_permissions",
	}
	// fileLabels describe the file itself.
	fileLabels = []string{
		"rabbit_version", "rabbitmq_version", "product_name", "product_version", "rabbitmq_definition_format", "original_cluster_name",
		"original_vhost_name", "explanation",
	}
	// jsonLimits are far above what RabbitMQ writes: its entries have about seven values, and its files five levels.
	jsonLimits = jsonc.Limits{
		Depth: maxDepth, ListEntries: MaxEntries, ObjectKeys: maxObjectKeys, ScalarBytes: maxScalarBytes, Values: maxValues,
	}
)

const (
	maxDepth       = 64
	maxObjectKeys  = 1000
	maxScalarBytes = 1 << 20
	maxValues      = 10 * MaxEntries
)

func invalid(field, format string, args ...any) error {
	return &bourse.InvalidError{Field: field, Reason: errtext.Short(fmt.Sprintf(format, args...))}
}

// Parse reads a file, and checks its encoding, syntax and limits. The error is that of r or a *bourse.InvalidError.
func Parse(r io.Reader) (*File, error) {
	text, err := io.ReadAll(io.LimitReader(r, MaxBytes+1))
	if err != nil {
		return nil, fmt.Errorf("reading definitions: %w", err)
	}
	if len(text) > MaxBytes {
		return nil, invalid("definitions", "have more than %d bytes", MaxBytes)
	}
	text = credential.Decode(text)
	if !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0 {
		return nil, invalid("definitions", "are not in UTF-8, or in UTF-16 with a byte order mark: save them as JSON in UTF-8")
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, invalid("definitions", "are empty")
	}
	root, warnings, err := jsonc.Parse(text, jsonLimits)
	if bad, ok := errors.AsType[*jsonc.Error](err); ok && bad.OverLimit {
		return nil, invalid("definitions", "exceed a limit: %v", err)
	} else if err != nil {
		return nil, invalid("definitions", "are not JSON: %v", err)
	}
	f := &File{lists: map[string][]jsonc.Value{}, omissions: &omissionList{limit: maxOmissionBytes}}
	for _, warning := range warnings {
		f.omissions.omit("file", "", "", "%s", warning)
	}
	f.top = f.table("", root)
	if !f.hasLists() && f.top.values["definitions"].Kind() == jsonc.Object {
		root = f.unwrap()
		f.top = f.table("", root)
	}
	if !f.hasLists() {
		return nil, invalid("definitions", "are not those of RabbitMQ: want an object with queues, exchanges or bindings")
	}
	f.version = f.label("rabbit_version")
	f.host = f.label("original_vhost_name")
	f.exported = f.top.values["product_name"].Text() == exportProduct
	f.reportRepeatedLists(root)
	return f, f.readLists()
}

func (f *File) hasLists() bool {
	return slices.ContainsFunc(listNames, func(name string) bool { return f.top.values[name] != nil })
}

// label returns a top-level string of the file.
func (f *File) label(key string) string {
	v := f.top.values[key]
	if f.top.has(key) && v.Kind() != jsonc.String {
		f.omissions.omit("section", key, "", "left out: it is not a string")
	}
	return v.Text()
}

// unwrap returns the file inside a response of GET /definitions. It reports again the whole objects that the export had to omit.
func (f *File) unwrap() jsonc.Value {
	for _, key := range f.top.keys() {
		if v := f.top.values[key]; key != "definitions" && (key != "omissions" || v.Kind() != jsonc.List) && !v.Empty() {
			f.omissions.omit("section", key, "", `left out: only "definitions" is imported`)
			f.omissions.lostEntries(key, v)
		}
	}
	for o := range f.top.values["omissions"].Entries() {
		if o.Get("setting").Empty() {
			f.omissions.omit("export", o.Get("name").Text(), o.Get("kind").Text(), "%s", o.Get("reason").Text())
		}
	}
	return f.top.values["definitions"]
}

// reportRepeatedLists reports a list that a later list of the same name replaces. It counts as lost declarations, which the CLI's flag
// -strict looks for.
func (f *File) reportRepeatedLists(root jsonc.Value) {
	kinds, filled := map[string]string{"exchanges": "exchange", "queues": "queue", "bindings": "binding"}, map[string]bool{}
	for name, list := range root.Members() {
		if filled[name] {
			f.omissions.omit(kinds[name], "", "", "left out with its whole list: the file has another list %q, and the last one counts",
				name)
		}
		filled[name] = kinds[name] != "" && !list.Empty()
	}
}

func (f *File) readLists() error {
	left := MaxEntries
	for _, name := range slices.Sorted(maps.Keys(f.top.values)) {
		list := f.top.values[name]
		if list.Empty() || !slices.Contains(listNames, name) {
			continue
		}
		if list.Kind() != jsonc.List {
			return invalid(name, "is not a list")
		}
		for entry := range list.Entries() {
			left--
			if left < 0 {
				return invalid("definitions", "have more than %d entries", MaxEntries)
			}
			if entry.Kind() != jsonc.Object {
				return invalid(entryPath(name, len(f.lists[name])), "is not an object")
			}
			f.lists[name] = append(f.lists[name], entry)
		}
	}
	return nil
}

func entryPath(list string, i int) string { return list + "[" + strconv.Itoa(i) + "]" }

// entries yields the entries of the named lists, from all virtual hosts.
func (f *File) entries(lists ...string) iter.Seq[table] {
	return func(yield func(table) bool) {
		for _, list := range lists {
			count := len(f.lists[list])
			if f.only != nil {
				count = len(f.only[list])
			}
			for i := range count {
				if f.only != nil {
					i = f.only[list][i]
				}
				if !yield(f.table(entryPath(list, i), f.lists[list][i])) {
					return
				}
			}
		}
	}
}

// before reports whether the file is known to be from a RabbitMQ older than major.minor.
func (f *File) before(major, minor int) bool {
	var have [2]int
	_, err := fmt.Sscanf(f.version, "%d.%d", &have[0], &have[1])
	return err == nil && slices.Compare(have[:], []int{major, minor}) < 0
}
