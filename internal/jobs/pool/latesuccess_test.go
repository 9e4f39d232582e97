package pool

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLateSuccessesAreBounded(t *testing.T) {
	var l lateSuccesses
	result := strings.Repeat("x", 1<<20)
	for i := range 200 {
		l.add(&lateSuccess{arrival: arrival{id: strconv.Itoa(i / 2)}, result: &result})
	}
	require.Len(t, l.jobs, 15)
	require.Equal(t, len(l.jobs), l.order.Len())
	require.Contains(t, l.jobs, arrival{id: "99"})
}
