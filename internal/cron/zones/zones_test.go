package zones

import (
	"archive/zip"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Goal: each zone of the table has the UTC offsets of the full IANA data. Method: every transition of every zone until 2100 is compared
// with the source when the table is generated, and with Go's own data in every run. Zones whose rules changed recently have fixed cases.

var rewrite = flag.String("rewrite", "", "regenerate the table from this `directory` of zone files and their tzdata.zi: see .ci/zones")

// change is a moment at which a zone sets its clocks.
type change struct {
	at     int64 // Unix time
	offset int   // from UTC from then on, in seconds
}

// changes returns the offset at the start of 2026, and all changes from then to 2100.
func changes(loc *time.Location) []change {
	at := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	_, offset := at.In(loc).Zone()
	all := []change{{at.Unix(), offset}}
	for at.Year() < 2100 {
		// Package time ends a year after 365 days where a rule has no end. So no step is longer than a day there.
		_, end := at.In(loc).ZoneBounds()
		if end.IsZero() {
			break
		}
		at = at.Add(24 * time.Hour)
		if end.After(at) {
			at = end
		}
		_, offset := at.In(loc).Zone()
		if offset != all[len(all)-1].offset {
			all = append(all, change{at.Unix(), offset})
		}
	}
	return all
}

// fromGo returns the version of the data that comes with Go, and the files of all zones by name.
func fromGo(t *testing.T) (version string, zones map[string][]byte) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	require.NoError(t, err)
	dir := filepath.Join(strings.TrimSpace(string(root)), "lib", "time")
	script, err := os.ReadFile(filepath.Join(dir, "update.bash"))
	if errors.Is(err, os.ErrNotExist) {
		t.Skip("this Go comes without data about time zones")
	}
	require.NoError(t, err)
	found := regexp.MustCompile(`(?m)^DATA=(\w+)$`).FindSubmatch(script)
	require.NotNil(t, found)
	all, err := zip.OpenReader(filepath.Join(dir, "zoneinfo.zip"))
	require.NoError(t, err)
	defer all.Close()
	zones = map[string][]byte{}
	for _, f := range all.File {
		if strings.HasSuffix(f.Name, "/") {
			continue
		}
		r, err := f.Open()
		require.NoError(t, err)
		zones[f.Name], err = io.ReadAll(r)
		require.NoError(t, err)
		require.NoError(t, r.Close())
	}
	return string(found[1]), zones
}

// ruleOf returns the line of the table for a file.
func ruleOf(t *testing.T, name string, file []byte) string {
	lines := strings.Split(string(file), "\n")
	rule := lines[len(lines)-2]
	full, err := time.LoadLocationFromTZData(name, file)
	require.NoError(t, err)
	plain, err := parse(name, rule)
	require.NoError(t, err)
	all, regular := changes(full), changes(plain)
	known := all
	for len(known) > 0 && len(regular) > 0 && known[len(known)-1] == regular[len(regular)-1] {
		known = known[:len(known)-1]
		regular = regular[:len(regular)-1]
	}
	if len(known) == 0 {
		return rule
	}
	// The rule takes over at the last listed transition. If it would then add one that the zone skips, list the next real one too.
	if len(known) < len(all) && len(regular) > 0 && regular[len(regular)-1].at > known[len(known)-1].at {
		known = all[:len(known)+1]
	}
	require.Greater(t, len(known), 1, name)
	last := int64(0)
	rule = fmt.Sprint(rule, " ", known[0].offset/3600, " ", known[1].offset/3600)
	for i, c := range known {
		require.Zero(t, c.offset%3600+int(c.at%3600), "%s: a change between two hours", name)
		require.Equal(t, known[i%2].offset, c.offset, "%s has more than two offsets", name)
		if i > 0 {
			rule += fmt.Sprint(" ", (c.at-last)/3600)
			last = c.at
		}
	}
	return rule
}

// differing returns the zones for which the table and the files disagree.
func differing(t *testing.T, files map[string][]byte) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		full, err := time.LoadLocationFromTZData(name, files[name])
		require.NoError(t, err)
		rule, ok := find(name)
		if ok {
			loc, err := parse(name, rule)
			require.NoError(t, err)
			ok = slices.Equal(changes(full), changes(loc))
		}
		if !ok {
			names = append(names, name)
		}
	}
	return names
}

// fromDirectory returns the version of the data in dir, and the files of all zones and links by name.
func fromDirectory(t *testing.T, dir string) (version string, zones map[string][]byte) {
	source, err := os.ReadFile(filepath.Join(dir, "tzdata.zi"))
	require.NoError(t, err)
	found := regexp.MustCompile(`^# version (\w+)`).FindSubmatch(source)
	require.NotNil(t, found)
	zones = map[string][]byte{}
	for _, line := range regexp.MustCompile(`(?m)^(?:Z|L \S+) (\S+)`).FindAllStringSubmatch(string(source), -1) {
		zones[line[1]], err = os.ReadFile(filepath.Join(dir, line[1]))
		require.NoError(t, err)
	}
	return string(found[1]), zones
}

func tableVersion() string { return strings.Fields(table)[0] }

func TestRewriteTable(t *testing.T) {
	if *rewrite == "" {
		t.Skip("the generator of the table: .ci/zones")
	}
	version, files := fromDirectory(t, *rewrite)
	require.GreaterOrEqual(t, version, tableVersion(), "this tzdata is older than the table: run apt-get update")
	t.Logf("from %s to %s, these zones change: %q", tableVersion(), version, differing(t, files))
	rules := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		rule := ruleOf(t, name, files[name])
		rules[rule] = append(rules[rule], name)
	}
	table = version + "\n"
	for _, rule := range slices.Sorted(maps.Keys(rules)) {
		table += "=" + rule + "\n" + strings.Join(rules[rule], "\n") + "\n"
	}
	require.Empty(t, differing(t, files), "the table cannot express these zones")
	require.NoError(t, os.WriteFile("table.txt", []byte(table), 0o644))
}

// changedSince2025c has the zones whose rules have changed since tzdata 2025c, the data of Go 1.26. The offsets are those of January 15
// and July 15, 2027, and of January 15, 2028.
var changedSince2025c = map[string]string{
	"Africa/Casablanca":   "Z Z Z",
	"Africa/El_Aaiun":     "Z Z Z",
	"America/Edmonton":    "-06:00 -06:00 -06:00",
	"America/Havana":      "-04:00 -04:00 -05:00",
	"America/Inuvik":      "-06:00 -06:00 -06:00",
	"America/Rainy_River": "-05:00 -05:00 -05:00",
	"America/Vancouver":   "-07:00 -07:00 -07:00",
	"America/Winnipeg":    "-05:00 -05:00 -05:00",
	"America/Yellowknife": "-06:00 -06:00 -06:00",
	"Canada/Central":      "-05:00 -05:00 -05:00",
	"Canada/Mountain":     "-06:00 -06:00 -06:00",
	"Canada/Pacific":      "-07:00 -07:00 -07:00",
	"Cuba":                "-04:00 -04:00 -05:00",
	"Europe/Chisinau":     "+02:00 +03:00 +02:00",
	"Europe/Tiraspol":     "+02:00 +03:00 +02:00",
}

// withoutSystemData makes Load find no zone on the system, until the test ends.
func withoutSystemData(t *testing.T) {
	t.Cleanup(func() { system = time.LoadLocation })
	system = func(name string) (*time.Location, error) { return nil, fmt.Errorf("unknown time zone %s", name) }
}

func offsetOn(loc *time.Location, year int, month time.Month) string {
	return time.Date(year, month, 15, 0, 0, 0, 0, time.UTC).In(loc).Format("Z07:00")
}

func TestChangedZones(t *testing.T) {
	withoutSystemData(t)
	for name, want := range changedSince2025c {
		loc, _, err := Load(name)
		require.NoError(t, err)
		got := []string{offsetOn(loc, 2027, time.January), offsetOn(loc, 2027, time.July), offsetOn(loc, 2028, time.January)}
		assert.Equal(t, strings.Fields(want), got, name)
	}
	for _, name := range []string{"Europe/Chisinau", "Europe/Tiraspol"} { // they now change at 01:00 UTC, not at 00:00
		loc, _, err := Load(name)
		require.NoError(t, err)
		assert.Equal(t, "02:30", time.Date(2027, 3, 28, 0, 30, 0, 0, time.UTC).In(loc).Format("15:04"), name)
	}
}

func TestTable(t *testing.T) {
	version, files := fromGo(t)
	differ := differing(t, files)
	switch version {
	case tableVersion():
		require.Empty(t, differ)
	case "2025c":
		require.Equal(t, slices.Sorted(maps.Keys(changedSince2025c)), differ)
	default:
		t.Logf("the table is %s and Go has %s, by which these differ: %q", tableVersion(), version, differ)
		require.Less(t, len(differ), len(files)/10, "more than governments change in some years")
	}
}

// Without data on the system the zones are there, and an unknown one is an error that says what is missing.
func TestLoad(t *testing.T) {
	_, _, err := Load("Mars/Phobos")
	require.EqualError(t, err, "unknown time zone Mars/Phobos")
	withoutSystemData(t)
	for _, row := range []struct {
		zone          string
		january, july string // of 2027
	}{
		{"Europe/Berlin", "+01:00", "+02:00"}, {"America/New_York", "-05:00", "-04:00"}, {"Australia/Lord_Howe", "+11:00", "+10:30"},
		{"Asia/Kolkata", "+05:30", "+05:30"}, {"US/Pacific", "-08:00", "-07:00"}, {"Etc/UTC", "Z", "Z"},
	} {
		loc, own, err := Load(row.zone)
		require.NoError(t, err, row.zone)
		require.True(t, own, row.zone)
		require.Equal(t, row.zone, loc.String())
		got := []string{offsetOn(loc, 2027, time.January), offsetOn(loc, 2027, time.July)}
		require.Equal(t, []string{row.january, row.july}, got, row.zone)
	}
	defer func(was string) { table = was }(table)
	table = strings.ReplaceAll(table, "\n", "\r\n")
	ramadan, _, err := Load("Africa/Casablanca")
	require.NoError(t, err)
	require.Equal(t, []string{"Z", "+01:00"}, []string{offsetOn(ramadan, 2026, time.March), offsetOn(ramadan, 2026, time.April)})
	for _, name := range []string{"Mars/Phobos", "", "Europe", "=UTC0", "UTC0", "Europe/Berlin\nEurope/Brussels", "europe/berlin"} {
		_, _, err := Load(name)
		require.ErrorContains(t, err, "install its tzdata package, or import time/tzdata into the program", "%q", name)
	}
}
