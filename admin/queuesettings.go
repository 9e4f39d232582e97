package admin

import (
	"cmp"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
)

// settingsJSON is a bourse.Queue, with RabbitMQ's names and meanings where that has the setting.
type settingsJSON struct {
	Durable              *bool   `json:"durable"`
	MaxPriority          uint8   `json:"max_priority"`
	MaxLength            int64   `json:"max_length,omitempty"`
	MaxLengthBytes       int64   `json:"max_length_bytes,omitempty"`
	Overflow             string  `json:"overflow"`
	MessageTTL           *millis `json:"message_ttl_ms,omitempty"`
	Expires              millis  `json:"expires_ms,omitempty"`
	DeadLetterExchange   string  `json:"dead_letter_exchange,omitempty"`
	DeadLetterRoutingKey string  `json:"dead_letter_routing_key,omitempty"`
	DeadLetterDiscard    bool    `json:"dead_letter_discard,omitempty"`
	MaxRetries           *int    `json:"max_retries"`
	AckDeadline          millis  `json:"ack_deadline_ms"`
	GroupConcurrency     int     `json:"group_concurrency"`

	Retry    *retryJSON        `json:"retry,omitempty"`
	Rate     *rateJSON         `json:"rate,omitempty"`
	Dedup    *dedupJSON        `json:"dedup,omitempty"`
	Inbox    *inboxJSON        `json:"inbox,omitempty"`
	Status   *statusMemoryJSON `json:"status,omitempty"`
	Fairness *fairnessJSON     `json:"fairness,omitempty"`

	BumpOnRedelivery     bool   `json:"bump_on_redelivery,omitempty"`
	SingleActiveConsumer bool   `json:"single_active_consumer,omitempty"`
	AutoDelete           bool   `json:"auto_delete,omitempty"`
	Exclusive            bool   `json:"exclusive,omitempty"`
	AtomicSet            string `json:"atomic_set,omitempty"`
	Shards               int    `json:"shards,omitempty"`
	Replicas             *int   `json:"replicas,omitempty"` // only checked, see checkReplicas
}

type retryJSON struct {
	Min    millis   `json:"min_ms,omitempty"`
	Max    millis   `json:"max_ms,omitempty"`
	Factor float64  `json:"factor,omitempty"`
	Pauses []millis `json:"pauses_ms,omitempty"`
	Jitter float64  `json:"jitter,omitempty"`
	AtTail bool     `json:"at_tail,omitempty"`
}

type rateJSON struct {
	Deliveries int    `json:"deliveries"`
	Per        millis `json:"per_ms"`
	Burst      int    `json:"burst"`
}

type dedupJSON struct {
	Window      millis `json:"window_ms,omitempty"`
	UntilDone   bool   `json:"until_done,omitempty"`
	OnDuplicate string `json:"on_duplicate"`
	MaxIDs      int    `json:"max_ids"`
}

type statusMemoryJSON struct {
	Window   millis `json:"window_ms"`
	MaxBytes int64  `json:"max_bytes"`
}

type inboxJSON struct {
	Window millis `json:"window_ms"`
	MaxIDs int    `json:"max_ids"`
}

type fairnessJSON struct {
	LowerOneIn int    `json:"lower_one_in,omitempty"`
	Aging      millis `json:"aging_ms,omitempty"`
}

// The names of values, by their numbers. The first is the default.
var (
	overflowsInJSON  = []string{"reject-publish", "drop-head", "dead-letter", "block"}
	duplicatesInJSON = []string{"ignore", "replace", "bump"}
)

func settingsToJSON(q bourse.Queue) settingsJSON {
	j := settingsJSON{
		Durable: new(!q.Transient), MaxPriority: uint8(max(q.Priorities, 1) - 1), MaxLength: q.MaxMessages, MaxLengthBytes: q.MaxBytes,
		Overflow: overflowsInJSON[q.Overflow], MessageTTL: ttlToJSON(q.TTL), Expires: millis(q.Expires),
		DeadLetterExchange: q.DeadLetter.Exchange, DeadLetterRoutingKey: q.DeadLetter.RoutingKey, DeadLetterDiscard: q.DeadLetter.Discard,
		MaxRetries: new(cmp.Or(q.MaxRetries, bourse.DefaultRetries)), AckDeadline: millis(cmp.Or(q.AckDeadline, bourse.DefaultDeadline)),
		GroupConcurrency: cmp.Or(q.GroupConcurrency, 1), BumpOnRedelivery: q.BumpOnRedelivery,
		SingleActiveConsumer: q.SingleActiveConsumer, AutoDelete: q.AutoDelete, Exclusive: q.Exclusive, AtomicSet: q.AtomicSet,
		Shards: q.Shards,
	}
	if q.MaxRetries == bourse.NoRetry {
		j.MaxRetries = new(0)
	}
	if r := q.Retry; r.Min != 0 || r.Max != 0 || len(r.Pauses) > 0 || r.Jitter != 0 || r.AtTail {
		j.Retry = &retryJSON{Min: millis(r.Min), Max: millis(r.Max), Factor: r.Factor, Jitter: r.Jitter, AtTail: r.AtTail}
		for _, pause := range r.Pauses {
			j.Retry.Pauses = append(j.Retry.Pauses, millis(pause))
		}
	}
	if r := q.Rate; r != (bourse.Rate{}) {
		j.Rate = &rateJSON{r.Deliveries, millis(r.Per), r.Burst}
	}
	if d := q.Dedup; d != (bourse.Dedup{}) {
		j.Dedup = &dedupJSON{millis(d.Window), d.UntilDone, duplicatesInJSON[d.OnDuplicate], d.MaxIDs}
	}
	if s := q.Status; s != (bourse.StatusMemory{}) {
		j.Status = &statusMemoryJSON{millis(s.Window), s.MaxBytes}
	}
	if i := q.Inbox; i != (bourse.InboxMemory{}) {
		j.Inbox = &inboxJSON{millis(i.Window), i.MaxIDs}
	}
	if f := q.Fairness; f != (bourse.Fairness{}) {
		j.Fairness = &fairnessJSON{f.LowerOneIn, millis(f.Aging)}
	}
	return j
}

// queue is the inverse of settingsToJSON.
func (j *settingsJSON) queue(name string) (bourse.Queue, error) {
	overflow, err := indexOfName("overflow", cmp.Or(j.Overflow, overflowsInJSON[0]), overflowsInJSON)
	q := bourse.Queue{
		Name: name, Transient: j.Durable != nil && !*j.Durable, Priorities: int(j.MaxPriority) + 1, MaxMessages: j.MaxLength,
		MaxBytes: j.MaxLengthBytes, Overflow: bourse.Overflow(overflow), TTL: ttlOfJSON(j.MessageTTL), Expires: time.Duration(j.Expires),
		DeadLetter:  bourse.DeadLetter{Exchange: j.DeadLetterExchange, RoutingKey: j.DeadLetterRoutingKey, Discard: j.DeadLetterDiscard},
		AckDeadline: time.Duration(j.AckDeadline), GroupConcurrency: j.GroupConcurrency, BumpOnRedelivery: j.BumpOnRedelivery,
		SingleActiveConsumer: j.SingleActiveConsumer, AutoDelete: j.AutoDelete, Exclusive: j.Exclusive, AtomicSet: j.AtomicSet,
		Shards: j.Shards,
	}
	if err != nil {
		return q, err
	}
	if n := j.MaxRetries; n != nil {
		if *n < bourse.NoLimit {
			return q, invalid("max_retries", "is %d, want 0 or more, or -1 for no limit", *n)
		}
		q.MaxRetries = cmp.Or(*n, bourse.NoRetry)
	}
	if r := j.Retry; r != nil {
		q.Retry = bourse.Backoff{Min: time.Duration(r.Min), Max: time.Duration(r.Max), Factor: r.Factor, Jitter: r.Jitter, AtTail: r.AtTail}
		for _, pause := range r.Pauses {
			q.Retry.Pauses = append(q.Retry.Pauses, time.Duration(pause))
		}
	}
	if r := j.Rate; r != nil {
		q.Rate = bourse.Rate{Deliveries: r.Deliveries, Per: time.Duration(r.Per), Burst: r.Burst}
	}
	if s := j.Status; s != nil {
		q.Status = bourse.StatusMemory{Window: time.Duration(s.Window), MaxBytes: s.MaxBytes}
	}
	if i := j.Inbox; i != nil {
		q.Inbox = bourse.InboxMemory{Window: time.Duration(i.Window), MaxIDs: i.MaxIDs}
	}
	if f := j.Fairness; f != nil {
		q.Fairness = bourse.Fairness{LowerOneIn: f.LowerOneIn, Aging: time.Duration(f.Aging)}
	}
	if d := j.Dedup; d != nil {
		var action int
		action, err = indexOfName("dedup.on_duplicate", cmp.Or(d.OnDuplicate, duplicatesInJSON[0]), duplicatesInJSON)
		q.Dedup = bourse.Dedup{
			Window: time.Duration(d.Window), UntilDone: d.UntilDone, OnDuplicate: bourse.DuplicateAction(action), MaxIDs: d.MaxIDs,
		}
	}
	return q, err
}

// ttlToJSON writes a TTL as RabbitMQ has it: none is no limit, and 0 is no waiting.
func ttlToJSON(ttl time.Duration) *millis {
	if ttl == 0 {
		return nil
	}
	return new(millis(max(0, ttl)))
}

func ttlOfJSON(ttl *millis) time.Duration {
	if ttl == nil {
		return 0
	}
	return cmp.Or(time.Duration(*ttl), bourse.NoWait)
}

// checkReplicas refuses a number of replicas that the queue would not have. That number is not a setting: every node holds every queue.
func (s *server) checkReplicas(want *int) error {
	if want == nil {
		return nil
	}
	have, why := 1, "this broker is not in a cluster"
	if c := s.b.Stats().Cluster; c.Node != 0 {
		if *want == len(c.Members) && *want > 0 { // also while one of them is down
			return nil
		}
		have, why = len(c.Nodes), "every node of the cluster holds every queue, and "+strconv.Itoa(len(c.Nodes))+" are reachable"
	}
	if *want != have {
		return invalid("replicas", "is %d, but %s; leave the field out", *want, why)
	}
	return nil
}
