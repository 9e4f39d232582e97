package collect

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// Warning identifies a warning, which a broker logs once.
type Warning struct {
	queue, kind, setting string
}

// warn logs that setting admits only limit jobs to a call of h.
func (c *Collector) warn(h *Handler, queue, setting string, limit int) {
	w := Warning{kind: h.Kind, setting: setting}
	if setting != workConcurrency { // it is one mistake, however many queues the Work has
		w.queue = queue
	}
	if c.host.Concurrency > 0 && c.host.Warned.First(w) {
		c.host.Log.Warn("calls of HandleMany get fewer jobs than Many.Size, since a setting admits no more",
			"queue", queue, "kind", h.Kind, "size", h.Size, "limit", limit, "cure", setting)
	}
}

const workConcurrency = "WorkOptions.Concurrency"

// capacity returns how many jobs the queue of j can have in a call of h, and warns of a concurrency below Size.
func (c *Collector) capacity(h *Handler, j *Job) int {
	if h.Size == 1 {
		return 1
	}
	if c.host.Concurrency < h.Size {
		c.warn(h, j.Queue, workConcurrency, c.host.Concurrency)
	}
	q := j.Delivery.Settings()
	limit := min(q.Concurrency, h.Size) * shardsOf(h, j, &q)
	if q.Concurrency == 0 || limit >= h.Size {
		return h.Size
	}
	c.warn(h, j.Queue, "Queue.Concurrency", limit)
	return limit
}

// shardsOf returns the number of shards from which the call of j gets its jobs.
func shardsOf(h *Handler, j *Job, q *model.QueueDef) int {
	if h.ByGroup && j.Group != "" {
		return 1
	}
	return max(q.Shards, 1)
}

// explain warns of the setting that has starved a call, if there is one. These settings do not lower the size of a call, since a bucket
// refills, and a message group may have limits of its own.
func (c *Collector) explain(h *Handler, jobs []*Job) {
	first := jobs[0]
	q := first.Delivery.Settings()
	if limit := deliveriesWithin(h, q.Rate) * shardsOf(h, first, &q); limit < h.Size {
		c.warn(h, first.Queue, "Queue.Rate", limit)
	}
	if limit := deliveriesWithin(h, q.GroupRate); limit < h.Size && h.ByGroup && first.Group != "" {
		c.warn(h, first.Queue, "Queue.GroupRate", limit)
	}
	limit := max(q.GroupConcurrency, 1)
	if q.GroupConcurrency == model.NoLimit || limit >= h.Size {
		return
	}
	inGroup := map[string]int{}
	for _, j := range jobs {
		inGroup[j.Group]++
		if j.Group != "" && inGroup[j.Group] == limit {
			if j.Delivery.GroupsBlocked() {
				c.warn(h, first.Queue, "Queue.GroupConcurrency", limit)
			}
			return
		}
	}
}

// deliveriesWithin returns how many deliveries r allows within the Wait of h, up to its Size.
func deliveriesWithin(h *Handler, r model.Rate) int {
	if r.Deliveries == 0 {
		return h.Size
	}
	refilled := float64(r.Deliveries) * float64(h.Wait) / float64(cmp.Or(r.Per, time.Second))
	return int(min(float64(cmp.Or(r.Burst, r.Deliveries))+refilled, float64(h.Size)))
}
