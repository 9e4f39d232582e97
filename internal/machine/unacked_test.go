package machine

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// An ack may linger in a cluster only if nothing can wait for it.
func TestAcksDue(t *testing.T) {
	for _, c := range []struct {
		commands string
		change   func(*Queue) // for what scripts cannot declare
		awaited  bool
	}{
		{commands: "queue q; attach c q prefetch=4; enqueue a q; enqueue b q"},
		{commands: "queue q; attach c q prefetch=3; enqueue a q; enqueue b q", awaited: true},
		{commands: "queue q rate=1 per=1h; attach c q prefetch=9; enqueue a q; enqueue b q", awaited: true},
		{commands: "queue q; attach c q prefetch=9; enqueue a q group=g", awaited: true},
		{commands: "queue q until-done; attach c q prefetch=9; enqueue a q", awaited: true},
		{"queue q; attach c q prefetch=9; enqueue a q", func(q *Queue) { q.Def.Concurrency = 5 }, true},
		{"queue q; attach c q prefetch=9; enqueue a q", func(q *Queue) { q.status = new(status.Index) }, true},
		{"queue q; attach c q prefetch=9; enqueue a q", func(q *Queue) { q.flows = new(flowgraph.State) }, true},
	} {
		s := newScript(t, false)
		for line := range strings.SplitSeq(c.commands, ";") {
			s.command(strings.Fields(line))
		}
		q := s.m.Queues[s.queue("q")]
		if c.change != nil {
			c.change(q)
		}
		want := s.now + model.Instant(q.Def.AckDeadline)
		if c.awaited {
			want = 0
		}
		require.Equal(t, want, q.AcksDue(s.consumer("c").id), c.commands)
	}
}
