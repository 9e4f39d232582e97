package features

// Goal: show each feature that is far slower than the plain path of its interface, or whose cost grows faster than its size. Method: each
// round runs every cell once, so that the columns of a row alternate. A figure is the median of the rounds.

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/bench/peers/internal/delay"
)

var (
	rounds  = flag.Int("rounds", 3, "the number of rounds")
	limit   = flag.Duration("limit", 250*time.Millisecond, "the time after which a cell starts no more operations")
	body    = flag.Int("body", 0, "the body size in bytes; 0: that of each row")
	backlog = flag.Int("backlog", 0, "the backlog, except in the rows for growth and for calls by ID; 0: that of each row")
)

func TestMain(m *testing.M) {
	delay.ServeIfChild()
	check(flag.Set("test.benchtime", "1x")) // a cell limits its own time
	os.Exit(m.Run())
}

// place names a cell.
type place struct {
	row    string
	size   size
	column column
}

type table map[place][]sample

// BenchmarkTable has a benchmark ROW/COLUMN/BODYxBACKLOG/ROUND for each cell, and prints those that ran as tables.
func BenchmarkTable(b *testing.B) {
	results := table{}
	// A slow disk makes each later fsync of the process a little slower, so its rounds come last.
	for _, p := range []pass{{chosen: all}, {chosen: all, byID: true}, {chosen: slowThree}} {
		parent := &roundOf{TB: b}
		brokers := sites{parent, map[column]*site{}}
		for round := range *rounds {
			eachCell(brokers, p.chosen, p.sizes, func(name string, at place, run func() (sample, error)) {
				b.Run(fmt.Sprint(name, "/", round+1), func(b *testing.B) {
					s, err := run()
					require.NoError(b, err)
					results[at] = append(results[at], s)
					b.ReportMetric(float64(s.took)/float64(s.ops), "ns/op")
					b.ReportMetric(float64(s.cpu)/float64(s.ops), "cpu-ns/op")
					b.ReportMetric(s.rate(), "ops/s")
				})
			})
			if !p.byID || round == *rounds-1 {
				parent.end()
				clear(brokers.open)
			}
		}
	}
	results.write(os.Stdout)
}

// pass is the cells whose rounds alternate.
type pass struct {
	chosen column
	byID   bool // it has the rows with a million waiting, whose brokers stay for all rounds
}

func (p pass) sizes(r row) []size {
	if slices.Equal(r.sizes, waiting) != p.byID {
		return nil
	}
	return r.flagSizes()
}

// roundOf is a benchmark whose cleanups run at the end of a round. A level of b.Run for that would be part of each name.
type roundOf struct {
	testing.TB
	cleanups []func()
}

func (r *roundOf) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

func (r *roundOf) TempDir() string {
	dir := must(os.MkdirTemp(os.Getenv("BOURSE_BENCH_DIR"), "bourse-bench-"))
	r.Cleanup(func() { check(os.RemoveAll(dir)) })
	return dir
}

func (r *roundOf) end() {
	for _, f := range slices.Backward(r.cleanups) {
		assert.NoError(r, try(f))
	}
	r.cleanups = nil
}

// flagSizes returns the sizes of r, as the flags change them.
func (r row) flagSizes() (sizes []size) {
	for _, s := range r.sizes {
		s.body = cmp.Or(*body, s.body)
		if r.plain != growth && !slices.Equal(r.sizes, waiting) {
			s.n = cmp.Or(*backlog, s.n)
		}
		if !slices.Contains(sizes, s) {
			sizes = append(sizes, s)
		}
	}
	return sizes
}

// eachCell calls f for the cells in the chosen columns.
func eachCell(sites sites, chosen column, sizes func(row) []size, f func(name string, at place, run func() (sample, error))) {
	cells := 0
	for _, r := range rows {
		for _, s := range sizes(r) {
			for _, col := range columns {
				if r.columns&chosen&col.column == 0 {
					continue
				}
				cells++
				c := &cell{size: s, column: col.column, limit: *limit, q: fmt.Sprint("q", cells)}
				f(fmt.Sprintf("%s/%s/%dx%d", r.name, col.name, s.body, s.n), place{r.name, s, col.column}, func() (sample, error) {
					return c.run(sites.tb.Context(), sites, r)
				})
			}
		}
	}
}

func (c *cell) run(ctx context.Context, sites sites, r row) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	err := try(func() {
		c.ctx = ctx
		c.text = randomText(c.body)
		c.site = sites.of(c.column)
		c.Broker = c.site.broker
		if c.column == overRemote {
			c.Broker = c.site.remote
		}
		c.client = newClient(c)
		r.run(c)
	})
	closeErr := try(c.close)
	return c.result, cmp.Or(err, closeErr)
}

func (s sample) rate() float64   { return float64(s.ops) / s.took.Seconds() }
func (s sample) millis() float64 { return s.cpu.Seconds() * 1000 }

// median returns 0 for a cell that did not run.
func (t table) median(at place, figure func(sample) float64) float64 {
	var all []float64
	for _, s := range t[at] {
		all = append(all, figure(s))
	}
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}

func (t table) write(w io.Writer) {
	fmt.Fprint(w, "\nOperations a second. † waits for a commit or a quorum in each call. Bold: below a tenth of its plain path.\n\n")
	writeHead(w, "Feature | Body, bytes | Backlog", all|slowThree)
	for _, r := range rows {
		if r.plain == growth {
			continue
		}
		if r.plain == commit {
			r.title += " †"
		}
		for _, s := range r.flagSizes() {
			t.writeRow(w, fmt.Sprint(r.title, " | ", commas(s.body), " | ", commas(s.n)), r.name, s, all|slowThree, func(at place) string {
				rate := t.median(at, sample.rate)
				return bold(rounded(rate), 10*rate < t.median(place{r.plain, s, at.column}, sample.rate))
			})
		}
	}
	fmt.Fprint(w, "\nCPU time in ms for N and for 10 N, and their ratio. Bold: above 15.\n\n")
	writeHead(w, "Work | N", inGo)
	for _, r := range rows {
		if r.plain != growth {
			continue
		}
		sizes := r.flagSizes()
		t.writeRow(w, fmt.Sprint(r.title, " | ", commas(sizes[0].n)), r.name, sizes[0], inGo, func(at place) string {
			few, many := t.median(at, sample.millis), t.median(place{r.name, sizes[1], at.column}, sample.millis)
			return fmt.Sprintf("%s, %s: %s", rounded(few), rounded(many), bold(rounded(many/few), many > 15*few))
		})
	}
}

func writeHead(w io.Writer, line string, shown column) {
	for _, col := range columns {
		if shown&col.column != 0 {
			line += " | " + col.title
		}
	}
	fmt.Fprintf(w, "| %s |\n| --- |%s\n", line, strings.Repeat(" ---: |", strings.Count(line, "|")))
}

// writeRow writes nothing if no cell of the row ran.
func (t table) writeRow(w io.Writer, line, row string, s size, shown column, text func(place) string) {
	ran := false
	for _, col := range columns {
		at := place{row, s, col.column}
		switch {
		case len(t[at]) > 0:
			ran = true
			line += " | " + text(at)
		case shown&col.column != 0:
			line += " | –"
		}
	}
	if ran {
		fmt.Fprintf(w, "| %s |\n", line)
	}
}

func bold(text string, is bool) string {
	if is {
		return "**" + text + "**"
	}
	return text
}

// rounded returns x with two significant digits.
func rounded(x float64) string {
	x = must(strconv.ParseFloat(strconv.FormatFloat(x, 'g', 2, 64), 64))
	if x < 10 {
		return fmt.Sprint(x)
	}
	return commas(int(x))
}

func commas(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", commas(n/1000), n%1000)
}

// TestEachCellRuns runs each cell once in a tiny size.
func TestEachCellRuns(t *testing.T) {
	results := table{}
	tiny := func(row) []size { return []size{{body: 50, n: 10}} }
	for _, chosen := range []column{all, slowThree} {
		t.Run(fmt.Sprint("slow=", chosen == slowThree), func(t *testing.T) {
			eachCell(sites{t, map[column]*site{}}, chosen, tiny, func(name string, at place, run func() (sample, error)) {
				s, err := run()
				if assert.NoError(t, err, name) && assert.Positive(t, s.ops, name) {
					results[at] = append(results[at], s)
				}
			})
		})
	}
	for _, r := range rows {
		ran := slices.ContainsFunc(slices.Collect(maps.Keys(results)), func(at place) bool { return at.row == r.plain })
		assert.True(t, ran || slices.Contains([]string{"", commit, growth}, r.plain), "the plain path of %s is no row", r.name)
	}
}

func TestTablesShowMediansAndMarkGaps(t *testing.T) {
	second := func(ops ...int) (all []sample) {
		for _, n := range ops {
			all = append(all, sample{ops: n, took: time.Second, cpu: time.Duration(n) * time.Millisecond})
		}
		return all
	}
	var out strings.Builder
	table{
		{"ack", usual, one}: second(1, 123_456, 900_000), {"nack", usual, one}: second(12_000), {"nack", usual, three}: second(7),
		{"close", tenfold(1000)[0], one}: second(10), {"close", tenfold(1000)[1], one}: second(300),
	}.write(&out)
	assert.Contains(t, out.String(), "| consume and ack | 300 | 24,000 | 120,000 | – | – | – | – | – |\n")
	assert.Contains(t, out.String(), "| nack into a backoff | 300 | 24,000 | **12,000** | – | 7 | – | – | – |\n")
	assert.Contains(t, out.String(), "| close them | 1,000 | 10, 300: **30** | – | – |\n")
	assert.NotContains(t, out.String(), "Replay")
}
