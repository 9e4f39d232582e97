package apijson

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
)

// QueueSettings is the JSON form of a bourse.Queue. Settings that RabbitMQ has too use its names and meanings.
type QueueSettings struct {
	Durable              *bool   `json:"durable"`
	MaxPriority          uint8   `json:"max_priority"`
	MaxLength            int64   `json:"max_length,omitempty"`
	MaxLengthBytes       int64   `json:"max_length_bytes,omitempty"`
	Overflow             string  `json:"overflow"`
	MessageTTL           *Millis `json:"message_ttl_ms,omitempty"`
	Expires              Millis  `json:"expires_ms,omitempty"`
	DeadLetterExchange   string  `json:"dead_letter_exchange,omitempty"`
	DeadLetterRoutingKey string  `json:"dead_letter_routing_key,omitempty"`
	DeadLetterDiscard    bool    `json:"dead_letter_discard,omitempty"`
	MaxRetries           *int    `json:"max_retries"`
	AckDeadline          Millis  `json:"ack_deadline_ms"`
	Concurrency          int     `json:"concurrency,omitempty"`
	GroupConcurrency     int     `json:"group_concurrency"`
	GroupMaxLength       int64   `json:"group_max_length,omitempty"`
	BackoffFreesGroup    bool    `json:"backoff_frees_group,omitempty"`

	// These two are pointers, so that KeepDeadLetterFlags can tell whether a patch names them.
	DeadLetterDefaultExchange *bool `json:"dead_letter_default_exchange,omitempty"`
	DeadLetterEmptyKey        *bool `json:"dead_letter_empty_key,omitempty"`

	Retry     *Retry            `json:"retry,omitempty"`
	Rate      *rateJSON         `json:"rate,omitempty"`
	GroupRate *rateJSON         `json:"group_rate,omitempty"`
	Dedup     *dedupJSON        `json:"dedup,omitempty"`
	Inbox     *inboxJSON        `json:"inbox,omitempty"`
	Status    *statusMemoryJSON `json:"status,omitempty"`
	Fairness  *fairnessJSON     `json:"fairness,omitempty"`

	BumpOnRedelivery     bool   `json:"bump_on_redelivery,omitempty"`
	SingleActiveConsumer bool   `json:"single_active_consumer,omitempty"`
	AllowGet             bool   `json:"allow_get,omitempty"`
	StrictLimits         bool   `json:"strict_limits,omitempty"`
	ZeroMessages         bool   `json:"zero_messages,omitempty"`
	ZeroBytes            bool   `json:"zero_bytes,omitempty"`
	DeadLetterRefused    bool   `json:"dead_letter_refused,omitempty"`
	QuorumPriorities     bool   `json:"quorum_priorities,omitempty"`
	AutoDelete           bool   `json:"auto_delete,omitempty"`
	DeleteOnCancel       bool   `json:"delete_on_cancel,omitempty"`
	Exclusive            bool   `json:"exclusive,omitempty"`
	AtomicSet            string `json:"atomic_set,omitempty"`
	Shards               int    `json:"shards,omitempty"`
	Replicas             int    `json:"replicas,omitempty"`
	Note                 string `json:"note,omitempty"`
}

// Retry is the JSON form of a bourse.Backoff.
type Retry struct {
	Min    Millis   `json:"min_ms,omitempty"`
	Max    Millis   `json:"max_ms,omitempty"`
	Factor float64  `json:"factor,omitempty"`
	Pauses []Millis `json:"pauses_ms,omitempty"`
	Jitter float64  `json:"jitter,omitempty"`
	AtTail bool     `json:"at_tail,omitempty"`
}

type rateJSON struct {
	Deliveries int    `json:"deliveries"`
	Per        Millis `json:"per_ms"`
	Burst      int    `json:"burst"`
}

type dedupJSON struct {
	Window       Millis `json:"window_ms,omitempty"`
	UntilDone    bool   `json:"until_done,omitempty"`
	UntilStarted bool   `json:"until_started,omitempty"`
	OnDuplicate  string `json:"on_duplicate"`
	MaxIDs       int    `json:"max_ids"`
}

type statusMemoryJSON struct {
	Window   Millis `json:"window_ms"`
	MaxBytes int64  `json:"max_bytes"`
	List     bool   `json:"list,omitempty"`
}

type inboxJSON struct {
	Window Millis `json:"window_ms"`
	MaxIDs int    `json:"max_ids"`
}

type fairnessJSON struct {
	LowerOneIn int    `json:"lower_one_in,omitempty"`
	Aging      Millis `json:"aging_ms,omitempty"`
}

// The names of the values of two enumerations, indexed by value. The first is the default.
var (
	overflowsInJSON  = []string{"reject-publish", "drop-head", "dead-letter", "block"}
	duplicatesInJSON = []string{"ignore", "replace", "bump", "debounce"}
)

// EncodeQueue returns the settings of q, with its defaults filled in.
func EncodeQueue(q bourse.Queue) QueueSettings {
	j := QueueSettings{
		Durable: new(!q.Transient), MaxPriority: uint8(max(q.Priorities, 1) - 1), MaxLength: q.MaxMessages, MaxLengthBytes: q.MaxBytes,
		Overflow: overflowsInJSON[q.Overflow], MessageTTL: EncodeTTL(q.TTL), Expires: Millis(q.Expires),
		DeadLetterExchange: q.DeadLetter.Exchange, DeadLetterRoutingKey: q.DeadLetter.RoutingKey, DeadLetterDiscard: q.DeadLetter.Discard,
		MaxRetries: EncodeRetries(cmp.Or(q.MaxRetries, bourse.DefaultRetries)), Rate: rateToJSON(q.Rate),
		AckDeadline: Millis(cmp.Or(q.AckDeadline, bourse.DefaultDeadline)), GroupRate: rateToJSON(q.GroupRate),
		GroupConcurrency: cmp.Or(q.GroupConcurrency, 1), BumpOnRedelivery: q.BumpOnRedelivery,
		SingleActiveConsumer: q.SingleActiveConsumer, AutoDelete: q.AutoDelete, Exclusive: q.Exclusive, AtomicSet: q.AtomicSet,
		Shards: q.Shards, Concurrency: q.Concurrency, BackoffFreesGroup: q.BackoffFreesGroup, Replicas: q.Replicas,
		DeadLetterDefaultExchange: trueOrNil(q.DeadLetter.DefaultExchange), DeadLetterEmptyKey: trueOrNil(q.DeadLetter.EmptyKey),
		AllowGet: q.AllowGet, DeleteOnCancel: q.DeleteOnCancel, Note: q.Note, StrictLimits: q.StrictLimits, ZeroMessages: q.ZeroMessages,
		ZeroBytes: q.ZeroBytes, DeadLetterRefused: q.DeadLetterRefused, QuorumPriorities: q.QuorumPriorities,
		GroupMaxLength: q.GroupMaxMessages,
	}
	if r := q.Retry; r.Min != 0 || r.Max != 0 || len(r.Pauses) > 0 || r.Jitter != 0 || r.AtTail {
		j.Retry = EncodeBackoff(&r)
	}
	if d := q.Dedup; d != (bourse.Dedup{}) {
		j.Dedup = &dedupJSON{Millis(d.Window), d.UntilDone, d.UntilStarted, duplicatesInJSON[d.OnDuplicate], d.MaxIDs}
	}
	if s := q.Status; s != (bourse.StatusMemory{}) {
		j.Status = &statusMemoryJSON{Millis(s.Window), s.MaxBytes, s.List}
	}
	if i := q.Inbox; i != (bourse.InboxMemory{}) {
		j.Inbox = &inboxJSON{Millis(i.Window), i.MaxIDs}
	}
	if f := q.Fairness; f != (bourse.Fairness{}) {
		j.Fairness = &fairnessJSON{f.LowerOneIn, Millis(f.Aging)}
	}
	return j
}

// Queue is the inverse of EncodeQueue.
func (j *QueueSettings) Queue(name string) (bourse.Queue, error) {
	overflow, err := IndexOfName("overflow", cmp.Or(j.Overflow, overflowsInJSON[0]), overflowsInJSON)
	q := bourse.Queue{
		Name: name, Transient: j.Durable != nil && !*j.Durable, Priorities: int(j.MaxPriority) + 1, MaxMessages: j.MaxLength,
		MaxBytes: j.MaxLengthBytes, Overflow: bourse.Overflow(overflow), TTL: DecodeTTL(j.MessageTTL), Expires: time.Duration(j.Expires),
		DeadLetter: bourse.DeadLetter{
			Exchange: j.DeadLetterExchange, RoutingKey: j.DeadLetterRoutingKey, Discard: j.DeadLetterDiscard,
			DefaultExchange: isTrue(j.DeadLetterDefaultExchange), EmptyKey: isTrue(j.DeadLetterEmptyKey),
		},
		AckDeadline: time.Duration(j.AckDeadline), GroupConcurrency: j.GroupConcurrency, BumpOnRedelivery: j.BumpOnRedelivery,
		SingleActiveConsumer: j.SingleActiveConsumer, AutoDelete: j.AutoDelete, Exclusive: j.Exclusive, AtomicSet: j.AtomicSet,
		Shards: j.Shards, Concurrency: j.Concurrency, BackoffFreesGroup: j.BackoffFreesGroup, Rate: j.Rate.rate(),
		GroupRate: j.GroupRate.rate(), Replicas: j.Replicas, AllowGet: j.AllowGet, DeleteOnCancel: j.DeleteOnCancel, Note: j.Note,
		StrictLimits: j.StrictLimits, ZeroMessages: j.ZeroMessages, ZeroBytes: j.ZeroBytes, DeadLetterRefused: j.DeadLetterRefused,
		QuorumPriorities: j.QuorumPriorities, GroupMaxMessages: j.GroupMaxLength,
	}
	if q.QuorumPriorities && j.MaxPriority == 0 {
		q.Priorities = 0 // its default
	}
	if err != nil {
		return q, err
	}
	q.MaxRetries, err = DecodeRetries(j.MaxRetries)
	if err != nil {
		return q, err
	}
	if j.Retry != nil {
		q.Retry = *j.Retry.Backoff()
	}
	if s := j.Status; s != nil {
		q.Status = bourse.StatusMemory{Window: time.Duration(s.Window), MaxBytes: s.MaxBytes, List: s.List}
	}
	if i := j.Inbox; i != nil {
		q.Inbox = bourse.InboxMemory{Window: time.Duration(i.Window), MaxIDs: i.MaxIDs}
	}
	if f := j.Fairness; f != nil {
		q.Fairness = bourse.Fairness{LowerOneIn: f.LowerOneIn, Aging: time.Duration(f.Aging)}
	}
	if d := j.Dedup; d != nil {
		var action int
		action, err = IndexOfName("dedup.on_duplicate", cmp.Or(d.OnDuplicate, duplicatesInJSON[0]), duplicatesInJSON)
		q.Dedup = bourse.Dedup{
			Window: time.Duration(d.Window), UntilDone: d.UntilDone, OnDuplicate: bourse.DuplicateAction(action), MaxIDs: d.MaxIDs,
			UntilStarted: d.UntilStarted,
		}
	}
	return q, err
}

// KeepDeadLetterFlags completes a patch that does not name the flags DefaultExchange and EmptyKey, from their values in have. The flags
// stand for an empty exchange and an empty key, so a patch that replaces or resets the exchange or the key clears them too.
func (j *QueueSettings) KeepDeadLetterFlags(have bourse.DeadLetter, nulls []string) {
	reset := func(field string) bool { return slices.Contains(nulls, field) }
	if j.DeadLetterDefaultExchange == nil && !reset("dead_letter_default_exchange") && !reset("dead_letter_exchange") {
		replaced := j.DeadLetterExchange != "" || j.DeadLetterRoutingKey != "" || j.DeadLetterDiscard
		j.DeadLetterDefaultExchange = trueOrNil(have.DefaultExchange && !replaced)
	}
	if j.DeadLetterEmptyKey == nil && !reset("dead_letter_empty_key") && !reset("dead_letter_routing_key") {
		hasExchange := j.DeadLetterExchange != "" || isTrue(j.DeadLetterDefaultExchange)
		j.DeadLetterEmptyKey = trueOrNil(have.EmptyKey && hasExchange && j.DeadLetterRoutingKey == "")
	}
}

func trueOrNil(set bool) *bool {
	if !set {
		return nil
	}
	return &set
}

func isTrue(flag *bool) bool { return flag != nil && *flag }

// EncodeRetries converts the MaxRetries of a queue or a message. In JSON, an absent value means the default, and 0 means no retry.
func EncodeRetries(n int) *int {
	switch n {
	case 0:
		return nil
	case bourse.NoRetry:
		return new(0)
	}
	return &n
}

// DecodeRetries is the inverse of EncodeRetries.
func DecodeRetries(n *int) (int, error) {
	switch {
	case n == nil:
		return 0, nil
	case *n < bourse.NoLimit:
		return 0, apierror.Invalid("max_retries", "is %d, want 0 or more, or -1 for no limit", *n)
	}
	return cmp.Or(*n, bourse.NoRetry), nil
}

// EncodeBackoff returns the JSON form of b, or nil if b is nil.
func EncodeBackoff(b *bourse.Backoff) *Retry {
	if b == nil {
		return nil
	}
	j := &Retry{Min: Millis(b.Min), Max: Millis(b.Max), Factor: b.Factor, Jitter: b.Jitter, AtTail: b.AtTail}
	for _, pause := range b.Pauses {
		j.Pauses = append(j.Pauses, Millis(pause))
	}
	return j
}

// Backoff is the inverse of EncodeBackoff.
func (j *Retry) Backoff() *bourse.Backoff {
	if j == nil {
		return nil
	}
	b := &bourse.Backoff{Min: time.Duration(j.Min), Max: time.Duration(j.Max), Factor: j.Factor, Jitter: j.Jitter, AtTail: j.AtTail}
	for _, pause := range j.Pauses {
		b.Pauses = append(b.Pauses, time.Duration(pause))
	}
	return b
}

func rateToJSON(r bourse.Rate) *rateJSON {
	if r == (bourse.Rate{}) {
		return nil
	}
	return &rateJSON{r.Deliveries, Millis(r.Per), r.Burst}
}

func (j *rateJSON) rate() bourse.Rate {
	if j == nil {
		return bourse.Rate{}
	}
	return bourse.Rate{Deliveries: j.Deliveries, Per: time.Duration(j.Per), Burst: j.Burst}
}

// EncodeTTL converts a TTL to RabbitMQ's convention: an absent value means no limit, and 0 means that a message may not wait at all.
func EncodeTTL(ttl time.Duration) *Millis {
	if ttl == 0 {
		return nil
	}
	return new(Millis(max(0, ttl)))
}

// DecodeTTL is the inverse of EncodeTTL.
func DecodeTTL(ttl *Millis) time.Duration {
	if ttl == nil {
		return 0
	}
	return cmp.Or(time.Duration(*ttl), bourse.NoWait)
}

// CanEncode reports whether the enumerations in q have names. EncodeQueue panics otherwise; no broker accepts such a queue.
func CanEncode(q bourse.Queue) bool {
	return int(q.Overflow) < len(overflowsInJSON) && int(q.Dedup.OnDuplicate) < len(duplicatesInJSON)
}
