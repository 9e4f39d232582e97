package admintest

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Metrics is a parsed scrape. Its series are written as in the text, without the prefix.
type Metrics struct {
	Text   string
	Series map[string]float64
	Kinds  map[string]string // by family
}

var (
	metricLine = regexp.MustCompile(`^bourse_([a-z_]+)(\{[a-z]+="(?:[^"\\]|\\[\\"n])*"(?:,[a-z]+="(?:[^"\\]|\\[\\"n])*")*\})? (\S+)$`)

	// HistogramSuffix matches what a series of a histogram has after the name of its family.
	HistogramSuffix = regexp.MustCompile(`_(bucket|sum|count)$`)
)

// Scrape gets and parses the metrics of h.
func Scrape(t testing.TB, h http.Handler) Metrics {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	require.Equal(t, http.StatusOK, w.Code)
	require.Equal(t, "text/plain; version=0.0.4; charset=utf-8", w.Header().Get("Content-Type"))
	return ParseMetrics(t, w.Body.String())
}

// ParseMetrics parses the Prometheus text format strictly, and fails the test if text is malformed.
func ParseMetrics(t testing.TB, text string) Metrics {
	t.Helper()
	s := Metrics{text, map[string]float64{}, map[string]string{}}
	family := ""
	for line := range strings.Lines(s.Text) {
		line = strings.TrimSuffix(line, "\n")
		if rest, ok := strings.CutPrefix(line, "# TYPE bourse_"); ok {
			name, kind, _ := strings.Cut(rest, " ")
			require.NotContains(t, s.Kinds, name)
			family = name
			s.Kinds[name] = kind
		} else if !strings.HasPrefix(line, "# HELP bourse_") {
			m := metricLine.FindStringSubmatch(line)
			require.NotNil(t, m, line)
			v, err := strconv.ParseFloat(m[3], 64)
			if _, twice := s.Series[m[1]+m[2]]; err != nil || twice || HistogramSuffix.ReplaceAllString(m[1], "") != family {
				t.Fatalf("in %s: %s", family, line)
			}
			s.Series[m[1]+m[2]] = v
		}
	}
	return s
}

// Has requires that these series exist and have these values.
func (s Metrics) Has(t *testing.T, want map[string]float64) {
	t.Helper()
	for series, v := range want {
		got, ok := s.Series[series]
		require.True(t, ok, "there is no %s", series)
		require.InDelta(t, v, got, 1e-9, series)
	}
}

// Sum adds all series of a metric.
func (s Metrics) Sum(name string) (sum float64, n int) {
	for series, v := range s.Series {
		if strings.HasPrefix(series, name+"{") {
			sum = sum + v
			n = n + 1
		}
	}
	return sum, n
}

// Follows checks that no counter is lower than it was before.
func (s Metrics) Follows(t *testing.T, before Metrics) {
	t.Helper()
	for series, v := range s.Series {
		name, _, _ := strings.Cut(series, "{")
		if v < before.Series[series] && s.Kinds[HistogramSuffix.ReplaceAllString(name, "")] != "gauge" {
			t.Errorf("%s has fallen from %v to %v", series, before.Series[series], v)
		}
	}
}
