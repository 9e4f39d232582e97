package report

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	absent  = "–"
	columns = 140
)

// number rounds v to three significant digits, and separates thousands. 0 stands for a figure that was not measured.
func number(v float64) string {
	if v <= 0 {
		return absent
	}
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(v, 'e', 2, 64), 64) // it parses what was just formatted
	switch {
	case rounded >= 100:
		return count(int(rounded))
	case rounded >= 10:
		return fmt.Sprintf("%.1f", rounded)
	case rounded >= 1:
		return fmt.Sprintf("%.2f", rounded)
	}
	return fmt.Sprintf("%.3f", rounded)
}

func count(n int) string {
	text := strconv.Itoa(n)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// exact is for settings and the ticks of axes.
func exact(v float64) string {
	if v == math.Trunc(v) {
		return count(int(v))
	}
	return strconv.FormatFloat(v, 'g', 6, 64)
}

func milliseconds(d time.Duration) string { return exact(float64(d)/float64(time.Millisecond)) + " ms" }

// These factors convert from the units of package results.
const (
	milli = 1e3
	micro = 1e6
	mib   = 1.0 / (1 << 20)
)

// page collects Markdown blocks.
type page struct{ strings.Builder }

// paragraph wraps text at the line length of the repository.
func (p *page) paragraph(format string, args ...any) {
	line := ""
	for word := range strings.FieldsSeq(fmt.Sprintf(format, args...)) {
		if line != "" && utf8.RuneCountInString(line+" "+word) > columns {
			fmt.Fprintln(p, line)
			line = ""
		}
		line = strings.TrimPrefix(line+" "+word, " ")
	}
	fmt.Fprintf(p, "%s\n\n", line)
}

// figures is table without the columns that no row has a figure for, since their workload did not run.
func (p *page) figures(rows [][]string, header ...string) {
	for column := len(header) - 1; column > 0; column-- {
		if slices.ContainsFunc(rows, func(row []string) bool { return row[column] != absent }) {
			continue
		}
		header = slices.Delete(header, column, column+1)
		for i, row := range rows {
			rows[i] = slices.Delete(row, column, column+1)
		}
	}
	p.table(rows, header...)
}

// table writes nothing if there are no rows.
func (p *page) table(rows [][]string, header ...string) {
	if len(rows) == 0 {
		return
	}
	line := func(cells []string) {
		for _, cell := range cells {
			fmt.Fprintf(p, "| %s ", strings.ReplaceAll(strings.Join(strings.Fields(cell), " "), "|", `\|`))
		}
		fmt.Fprintln(p, "|")
	}
	line(header)
	fmt.Fprintln(p, strings.Repeat("| --- ", len(header))+"|")
	for _, row := range rows {
		line(row)
	}
	fmt.Fprintln(p)
}
