//go:build ci || long

package levels

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		name      string
		slack     float64
		values    []float64
		complaint string
	}{
		{"a cache fills", 0, []float64{10, 50, 100, 100, 100, 100, 105, 100}, ""},
		{"a sawtooth", 0, []float64{10, 100, 10, 100, 10, 100, 10, 100}, ""},
		{"one more step", 20, []float64{20, 20, 20, 40}, ""},
		{"a leak", 5, []float64{100, 105, 110, 115, 120, 125, 130, 135}, "does not level off"},
		{"a leak that is only reported", -1, []float64{1, 2, 4, 8}, ""},
		{"a run that is too short", 0, []float64{1, 1, 1}, "only 3 samples"},
	} {
		t.Run(c.name, func(t *testing.T) {
			report, err := Samples{Gauge{"heap", c.slack}: c.values}.Judge()
			require.Len(t, report, 1)
			if c.complaint == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.complaint)
			}
		})
	}
}
