package amqp

import (
	"bytes"
	"cmp"
	"math"
	"strconv"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/amqpnote"
)

// groupOf returns the GroupID for a value of the header bourse.group. False means that the value has no suitable type.
func groupOf(v frame.Value) (string, bool) {
	if n, isInt := v.Int(); isInt {
		return strconv.FormatInt(n, 10), true
	}
	if v.Type == 'S' || v.Type == 'x' || v.Type == 'V' {
		return escape(string(v.Data)), true
	}
	return "", false
}

// setGroup applies the header bourse.group of a publish. If it occurs twice, the first one counts.
func setGroup(m *bourse.Message, headers frame.Table) error {
	v, _ := headers.Get(bourse.GroupHeader)
	group, ok := groupOf(v)
	if !ok || len(group) > bourse.MaxNameBytes {
		return refuse(preconditionFailed, "invalid message: the header %s is not an integer, or a string of at most %d bytes",
			bourse.GroupHeader, bourse.MaxNameBytes)
	}
	m.GroupID = group
	return nil
}

// mergeGroup makes the header bourse.group agree with the GroupID of a delivery, and reports whether it had to change p.
func mergeGroup(p *frame.Properties, group string) bool {
	if group == "" && !bytes.Contains(p[frame.Headers], []byte(bourse.GroupHeader)) {
		return false
	}
	v, _ := frame.Table(p[frame.Headers]).Get(bourse.GroupHeader)
	if published, _ := groupOf(v); published == group {
		return false
	}
	headers := without(p[frame.Headers], bourse.GroupHeader)
	if group != "" {
		headers = headers.With(bourse.GroupHeader, nameValue(group))
	}
	p[frame.Headers] = headers
	return true
}

func (q *declaredQueue) readGroups(args *arguments) {
	concurrency, given := args.number(amqpnote.GroupConcurrency, bourse.NoLimit, bourse.MaxGroupConcurrency)
	if given && concurrency == 0 {
		args.refuse(amqpnote.GroupConcurrency, "0 would deliver nothing; -1 means no limit")
	}
	q.GroupConcurrency = int(concurrency)
	deliveries, hasRate := args.number(amqpnote.GroupRate, 1, bourse.MaxRate)
	period, hasPeriod := args.millis(amqpnote.GroupRatePeriod, 1, bourse.MaxDelay)
	if hasPeriod && !hasRate {
		args.refuse(amqpnote.GroupRatePeriod, "it needs %s", amqpnote.GroupRate)
	}
	q.GroupRate = bourse.Rate{Deliveries: int(deliveries), Per: period}
	q.GroupMaxMessages, _ = args.number(amqpnote.GroupMaxLength, 1, math.MaxInt64)
}

// groupSettings is the part of settings for message groups. Only the arguments that the client has sent are compared, so that workers and
// publishers need not know them.
func (q *declaredQueue) groupSettings(of *bourse.Queue) []setting {
	all := []setting{
		{amqpnote.GroupConcurrency, absent{}}, {amqpnote.GroupRate, absent{}}, {amqpnote.GroupRatePeriod, absent{}},
		{amqpnote.GroupMaxLength, absent{}},
	}
	if q.GroupConcurrency != 0 {
		all[0].value = of.GroupConcurrency
	}
	if q.GroupRate.Deliveries != 0 {
		all[1].value = shown(of.GroupRate.Deliveries)
		all[2].value = cmp.Or(of.GroupRate.Per.Milliseconds(), 1000)
	}
	if q.GroupMaxMessages != 0 {
		all[3].value = shown(of.GroupMaxMessages)
	}
	return all
}
