package amqp

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSourceSet(t *testing.T) {
	var set sourceSet
	a, b, c, stranger := new(source), new(source), new(source), new(source)
	for _, s := range []*source{a, b, c} {
		set.add(s)
	}
	set.remove(stranger)
	set.remove(a)
	set.remove(a) // its former index now belongs to c
	require.Equal(t, []bool{false, true, true, false}, []bool{set.has(a), set.has(b), set.has(c), set.has(stranger)})
	set.remove(b)
	set.remove(c)
	require.Empty(t, set.all)
}
