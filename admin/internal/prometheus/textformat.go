package prometheus

import (
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
)

// textWriter writes the text format of Prometheus, version 0.0.4.
type textWriter struct {
	buf  []byte
	name string // the name of the current metric family
}

// A histogram is stored as a row of numbers: its cumulative buckets, and then its count and sum at these indexes.
const (
	histogramCount = 26 // the number of buckets of a bourse.Histogram
	histogramSum   = histogramCount + 1
	histogramSize  = histogramSum + 1
)

// bucketLabels are the "le" labels of the buckets, including +Inf.
var bucketLabels = func() (labels [histogramCount + 1]string) {
	i := 0
	for bound := range (bourse.Histogram{}).Buckets() {
		labels[i] = formatLabel("le", strconv.FormatFloat(bound.Seconds(), 'g', -1, 64))
		i++
	}
	labels[i] = formatLabel("le", "+Inf")
	return labels
}()

func fillHistogram(row []float64, h *bourse.Histogram) {
	i := 0
	for _, n := range h.Buckets() {
		row[i] = float64(n)
		i++
	}
	row[histogramCount] = float64(h.Count())
	row[histogramSum] = h.Seconds()
}

var labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// formatLabel returns name="value", escaped. value must be valid UTF-8, as the names of queues and schedules are.
func formatLabel(name, value string) string { return name + `="` + labelEscaper.Replace(value) + `"` }

func boolValue(on bool) float64 {
	if on {
		return 1
	}
	return 0
}

func (t *textWriter) write(parts ...string) {
	for _, s := range parts {
		t.buf = append(t.buf, s...)
	}
}

// family begins a metric. Its samples must follow.
func (t *textWriter) family(name, kind, help string) {
	t.name = "bourse_" + name
	t.write("# HELP ", t.name, " ", help, "\n# TYPE ", t.name, " ", kind, "\n")
}

// sample writes one line. Empty labels are left out.
func (t *textWriter) sample(suffix string, v float64, labels ...string) {
	t.write(t.name, suffix)
	before := byte('{')
	for _, label := range labels {
		if label != "" {
			t.buf = append(append(t.buf, before), label...)
			before = ','
		}
	}
	if before == ',' {
		t.buf = append(t.buf, '}')
	}
	t.buf = append(t.buf, ' ')
	if v < 1<<53 && v == float64(int64(v)) {
		t.buf = strconv.AppendInt(t.buf, int64(v), 10)
	} else {
		t.buf = strconv.AppendFloat(t.buf, v, 'g', -1, 64)
	}
	t.buf = append(t.buf, '\n')
}

func (t *textWriter) gauge(name, help string, v float64) {
	t.family(name, "gauge", help)
	t.sample("", v)
}

func (t *textWriter) counter(name, help string, n uint64) {
	t.family(name, "counter", help)
	t.sample("", float64(n))
}

func (t *textWriter) histogram(row []float64, label string) {
	for i, bound := range &bucketLabels {
		t.sample("_bucket", row[i], label, bound)
	}
	t.sample("_sum", row[histogramSum], label)
	t.sample("_count", row[histogramCount], label)
}
