package model

import (
	"fmt"
	"strconv"

	"github.com/boursemq/bourse/internal/route"
)

// Compare returns a *PreconditionError with each field in which the existing settings have differ from d, or nil if none does. Both must
// have their defaults applied.
func (d Settings) Compare(have Settings) error {
	d.implyParity(&have)
	var f route.Differences
	f.Add("Priorities", strconv.Itoa(have.Priorities), strconv.Itoa(d.Priorities))
	f.Add("Fairness.LowerOneIn", strconv.Itoa(have.Fairness.LowerOneIn), strconv.Itoa(d.Fairness.LowerOneIn))
	f.Add("Fairness.Aging", have.Fairness.Aging.String(), d.Fairness.Aging.String())
	f.Add("BumpOnRedelivery", strconv.FormatBool(have.BumpOnRedelivery), strconv.FormatBool(d.BumpOnRedelivery))
	d.compareLimits(have, &f)
	f.Add("MaxRetries", retriesText(have.MaxRetries), retriesText(d.MaxRetries))
	d.Retry.compare(have.Retry, &f)
	f.Add("TTL", have.TTL.String(), d.TTL.String())
	f.Add("GroupConcurrency", retriesText(have.GroupConcurrency), retriesText(d.GroupConcurrency))
	f.Add("SingleActiveConsumer", strconv.FormatBool(have.SingleActiveConsumer), strconv.FormatBool(d.SingleActiveConsumer))
	d.Rate.compare("Rate", have.Rate, &f)
	d.compareJobLimits(&have, &f)
	f.Add("AckDeadline", have.AckDeadline.String(), d.AckDeadline.String())
	f.Add("Transient", strconv.FormatBool(have.Transient), strconv.FormatBool(d.Transient))
	f.Add("DeadLetter.Exchange", strconv.Quote(have.DeadLetter.Exchange), strconv.Quote(d.DeadLetter.Exchange))
	f.Add("DeadLetter.RoutingKey", strconv.Quote(have.DeadLetter.RoutingKey), strconv.Quote(d.DeadLetter.RoutingKey))
	f.Add("DeadLetter.Discard", strconv.FormatBool(have.DeadLetter.Discard), strconv.FormatBool(d.DeadLetter.Discard))
	d.Dedup.compare(have.Dedup, &f)
	d.Inbox.compare(have.Inbox, &f)
	d.Status.compare(have.Status, &f)
	f.Add("Expires", have.Expires.String(), d.Expires.String())
	f.Add("Exclusive", strconv.FormatBool(have.Exclusive), strconv.FormatBool(d.Exclusive))
	f.Add("AutoDelete", strconv.FormatBool(have.AutoDelete), strconv.FormatBool(d.AutoDelete))
	f.Add("AtomicSet", strconv.Quote(have.AtomicSet), strconv.Quote(d.AtomicSet))
	f.Add("Shards", strconv.Itoa(have.Shards), strconv.Itoa(d.Shards))
	f.Add("Replicas", strconv.Itoa(have.Replicas), strconv.Itoa(d.Replicas))
	d.compareAMQP(&have, &f)
	d.compareParity(&have, &f)
	return f.Precondition(fmt.Sprintf("queue %q", d.Name))
}

func retriesText(n int) string {
	switch n {
	case NoLimit:
		return "NoLimit"
	case NoRetry:
		return "NoRetry"
	}
	return strconv.Itoa(n)
}
