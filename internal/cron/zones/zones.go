// Package zones finds time zones by name. It falls back to a built-in table where the system has no tzdata, as in a scratch container
// image or on Windows, and for names that the system's tzdata has dropped or does not know yet.
//
// Package time/tzdata is such a fallback too, but it adds 450 KB to a program, and its documentation leaves that choice to the program.
// This table takes 12 KB because it has no history: it holds each zone's rules from 2026 on, and a schedule only looks ahead. The
// system's tzdata and a linked time/tzdata take precedence, since package time does not tell how old they are.
//
// The table is as old as the release. `.ci/zones` regenerates it from Debian's current tzdata.
package zones

import (
	_ "embed"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// table has a line for each rule, which starts with =, followed by a line for each zone that follows the rule. The first
// line is the version of the IANA data that it was made from.
//
// A rule is written like the TZ variable of POSIX. If a zone has transitions since 2026 that its rule does not describe, they
// follow the rule, in hours: the UTC offset before the first transition, the offset after it (the two alternate from then on),
// the time from 1970 to the first transition, and from each to the next. The rule applies after the last of them.
//
//go:embed table.txt
var table string

// system is time.LoadLocation. Tests replace it.
var system = time.LoadLocation

// Load returns the time zone of that name. builtin reports that the system does not know the zone, so that it comes from the table. If the
// system knows no zones at all, the error says what to do.
func Load(name string) (loc *time.Location, builtin bool, err error) {
	loc, err = system(name)
	if err == nil {
		return loc, false, nil
	}
	if rule, ok := find(name); ok {
		loc, err = parse(name, rule)
		return loc, true, err
	}
	if _, none := system("Etc/UTC"); none != nil {
		err = fmt.Errorf("%w, and this system has no data about time zones: install its tzdata package, "+
			"or import time/tzdata into the program, or build it with -tags timetzdata", err)
	}
	return nil, false, err
}

// find returns the rule of a zone.
func find(name string) (rule string, ok bool) {
	lines := strings.ReplaceAll(table, "\r", "") // Git may add these on Windows
	at := strings.Index(lines, "\n"+name+"\n")
	if at < 0 || strings.ContainsAny(name, "=\n") {
		return "", false
	}
	rule, _, _ = strings.Cut(lines[strings.LastIndex(lines[:at], "\n=")+2:], "\n")
	return rule, true
}

// parse returns the zone of a rule. Package time reads zones only in the format of RFC 9636, so the rule is put into that.
func parse(name, rule string) (*time.Location, error) {
	rule, changes, _ := strings.Cut(rule, " ")
	var offsets [2]uint32   // in seconds
	var times, kinds []byte // of the changes: Unix times, and which of the offsets holds from then on
	at := int64(0)
	for i, word := range strings.Fields(changes) {
		hours, err := strconv.ParseInt(word, 10, 32)
		if err != nil {
			return nil, err
		}
		if i < len(offsets) {
			offsets[i] = uint32(hours * 3600)
			continue
		}
		at += hours * 3600
		times = binary.BigEndian.AppendUint64(times, uint64(at))
		kinds = append(kinds, byte(1-i%2))
	}
	header := func(changes int) []byte {
		b := append([]byte("TZif3"), make([]byte, 15+3*4)...)
		for _, count := range []int{changes, len(offsets), 1} {
			b = binary.BigEndian.AppendUint32(b, uint32(count))
		}
		return b
	}
	var types []byte // with one empty name for both
	for _, offset := range offsets {
		types = append(binary.BigEndian.AppendUint32(types, offset), 0, 0)
	}
	types = append(types, 0)
	old := append(header(0), types...) // for readers that know 32 bits only
	return time.LoadLocationFromTZData(name, slices.Concat(old, header(len(kinds)), times, kinds, types, []byte("\n"+rule+"\n")))
}
