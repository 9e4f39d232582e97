package bourse

import (
	"context"
	"iter"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/orphan"
)

// maxOrphanCheckAge is for how long a replay trusts what it has read of a flow. A slow replay must notice that the flow was cancelled.
const maxOrphanCheckAge = instant(time.Second)

// orphanCheck serves ReplayOptions.SkipOrphans. It reads a page of messages ahead, so that one lookup covers all steps of a flow in it.
type orphanCheck struct {
	b      *Broker
	page   orphan.Page
	readAt map[orphan.Run]instant
}

func stepOfDeadLetter(m *Browsed) (orphan.Step, bool) {
	if m == nil || len(m.Deaths) == 0 {
		return orphan.Step{}, false
	}
	return orphan.StepOf(m.ID, m.Headers)
}

// readAhead yields what messages yields. Each message is in c.page while it is yielded.
func (c *orphanCheck) readAhead(messages iter.Seq2[*Browsed, error]) iter.Seq2[*Browsed, error] {
	type result struct {
		m   *Browsed
		err error
	}
	return func(yield func(*Browsed, error) bool) {
		var held []result
		bytes := 0
		flush := func() bool {
			for _, r := range held {
				if !yield(r.m, r.err) {
					return false
				}
			}
			clear(held)
			held = held[:0]
			bytes = 0
			*c = orphanCheck{b: c.b}
			return true
		}
		for m, err := range messages {
			held = append(held, result{m, err})
			if step, ok := stepOfDeadLetter(m); ok {
				c.page.Add(step)
			}
			if m != nil {
				bytes += len(m.Body)
			}
			_, steps := c.page.Size()
			if (steps == 0 || len(held) == model.BrowsePage || bytes >= backend.PageBytes) && !flush() {
				return
			}
		}
		flush()
	}
}

// isOrphan reports whether m, which readAhead is yielding, is an orphan.
func (c *orphanCheck) isOrphan(ctx context.Context, m *Browsed) (bool, error) {
	step, ok := stepOfDeadLetter(m)
	if !ok {
		return false, nil
	}
	now := c.b.clock.Now()
	if at, read := c.readAt[step.Run]; !read || now-at >= maxOrphanCheckAge {
		if err := c.page.LookUp(ctx, c.b.backend, step.Run); err != nil {
			return false, err
		}
		if c.readAt == nil {
			c.readAt = map[orphan.Run]instant{}
		}
		c.readAt[step.Run] = now
	}
	reason, _ := c.page.Reason(step)
	return reason != "", nil
}
