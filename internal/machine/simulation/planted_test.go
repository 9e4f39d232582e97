package simulation

import (
	"testing"

	"github.com/boursemq/bourse/internal/test/planted"
)

// Goal: the simulator finds the mistakes that it is there for. Method: each entry of the table is one mistake of its kind, as a
// change to one place of the source. TestSim must find it within 200 runs of 500 commands each.

// mistakes are the planted ones: what in file is replaced by what.
var mistakes = []struct{ name, file, right, wrong string }{
	{
		"a message that failed is lost", "internal/machine/retry.go",
		"\tif pause <= 0 {\n\t\tq.insertReady(e)\n\t\treturn",
		"\tif pause <= 0 {\n\t\treturn",
	},
	{
		"a message that failed comes back at the lowest level", "internal/machine/retry.go",
		"\tif pause <= 0 {\n\t\tq.insertReady(e)",
		"\tif pause <= 0 {\n\t\te.Level = 0\n\t\tq.insertReady(e)",
	},
	{
		"a requeued message goes behind all others", "internal/machine/backlog/set.go",
		"requeued); next == nil || first.Seq < next.Seq {",
		"requeued); next == nil || first.Seq > next.Seq {",
	},
	{
		"the lowest level goes first", "internal/machine/backlog/set.go",
		"return w*64 + bits.Len64(r.occupied[w]) - 1",
		"return w*64 + bits.TrailingZeros64(r.occupied[w])",
	},
	{
		"a failure counts twice", "internal/machine/retry.go",
		"\te.Failures++\n\tq.Count.Failed++\n\tif !q.salvaging",
		"\te.Failures += 2\n\tq.Count.Failed++\n\tif !q.salvaging",
	},
	{"the retry limit is one too low", "internal/model/retrypolicy.go", "failures > uint32(", "failures >= uint32("},
	{"a message's own retry limit is ignored", "internal/machine/retry.go", "cmp.Or(q.retryPolicyOf(e).Limit, ", "cmp.Or(0, "},
	{
		"a dead letter loses its progress", "internal/machine/messagestate.go",
		"x.progress = string(progress)",
		"x.progress = string(progress[:0])",
	},
	{"a dead letter loses its journal", "internal/machine/values.go", ", Journal: j.Journal,", ", Journal: j.Journal[:0],"},
	{"a step keeps the failures", "internal/machine/journalcommands.go", "\te.Failures = 0\n", ""},
	{"a wait misses a signal that came first", "internal/model/journalwrite.go", "(entry); ok {", "(entry); ok && w.Wait == 0 {"},
	{"a signal beats a timeout that is over", "internal/machine/journalcommands.go", " && p.At <= q.now {", " && p.At <= 0 {"},
	{"a second value is accepted", "internal/model/journalsignals.go", "case EqualValues(early.Value, value):", "case early.Value >= value:"},
	{"a woken job expires", "internal/machine/messagettl.go", "case ttl == 0 || q.started(&e):", "case ttl == 0:"},
	{
		"the concurrency is one too high", "internal/machine/ratelimit.go",
		"q.ledger.Len() >= q.Def.Concurrency",
		"q.ledger.Len() > q.Def.Concurrency",
	},
	{"a group's own concurrency is one too high", "internal/machine/groups/control.go", "g.counted >= c.limits.", "g.counted > c.limits."},
	{"the same limits refill a group's bucket", "internal/machine/groups/control.go", "if l.Rate != c.limits.Rate {", "if true {"},
	{"a paused group makes its queue look servable", "internal/machine/groups/order.go", "top.level > NoLevel", "top.level != NoLevel"},
	{"no tick opens a group's own bucket", "internal/machine/groups/rate.go", "at := set.controls.nextOpening()", "at := model.Instant(0)"},
	{"a cancelled consumer counts as a failure", "internal/machine/ledger/requeue.go", "bit(lost)", "bit(true)"},
	{"a lost consumer does not count", "internal/machine/ledger/requeue.go", "bit(lost)", "bit(false)"},
	{"each delivery is the first", "internal/machine/deliver.go", "\tdv.Deliveries++\n", "\tdv.Deliveries = 1\n"},
	{
		"prefetch is one too many", "internal/machine/ledger/consumer.go",
		"return c.outstanding < c.limit() &&",
		"return c.outstanding <= c.limit() &&",
	},
	{"a last attempt is fetched ahead", "internal/machine/deliver.go", "return q.canWait(&e) && c.Bytes()", "return c.Bytes()"},
	{"a last attempt is said to be able to wait", "internal/machine/deliver.go", " && q.canWait(&dv.Entry)", ""},
	{"a window comes before a free handler", "internal/machine/ledger/consumerset.go", "return b.Busy()", "return a.Busy()"},
	{"a snapshot forgets windows", "internal/machine/ledger/snapshot.go", "uint64(c.window))", "uint64(min(c.window, 1)))"},
	{
		"the busiest consumer is served", "internal/machine/ledger/consumerset.go",
		"return a.outstanding < b.outstanding",
		"return a.outstanding > b.outstanding",
	},
	{
		"a consumer that settles gets nothing more", "internal/machine/ack.go",
		"\tq.consumers.Fix(holder)\n\treturn AnswerOK, out",
		"\treturn AnswerOK, out",
	},
	{"a tag is used again", "internal/machine/ledger/ledger.go", "\tc.lastTag++\n", "\tc.lastTag = uint64(c.outstanding) + 1\n"},
	{
		"another's tag can be acked", "internal/machine/ledger/ledger.go",
		"dv == nil || dv.holder.id != id || dv.tag != tag",
		"dv == nil || dv.tag != tag",
	},
	{
		"an ack up to a tag takes one more", "internal/machine/ack.go",
		"q.ledger.At(c.Oldest()).Tag() <= tag {",
		"q.ledger.At(c.Oldest()).Tag() <= tag+1 {",
	},
	{
		"a deadline passes late", "internal/machine/ack.go",
		"q.ledger.At(s).Deadline() > until {",
		"q.ledger.At(s).Deadline() >= until {",
	},
	{
		"a deadline passes early", "internal/machine/ack.go",
		"q.ledger.At(s).Deadline() > until {",
		"q.ledger.At(s).Deadline() > until+1e9 {",
	},
	{"an extension does nothing", "internal/machine/ack.go", "q.ledger.Extend(s, q.now+model.Instant(by))", "_ = by"},
	{"a delay ends early", "internal/machine/retry.go", "\t\tif d.at > until {\n", "\t\tif d.at > until+1e9 {\n"},
	{"a TTL passes late", "internal/machine/messagettl.go", "if !ok || next.at > until {", "if !ok || next.at >= until {"},
	{
		"a requeued message does not expire", "internal/machine/messagettl.go",
		"if at := q.expiry(e); at != 0 {",
		"if at := q.expiry(e); at != 0 && e.Deliveries == 0 {",
	},
	{
		"what must not wait waits", "internal/machine/messagettl.go",
		"\tfor _, x := range q.noWaits {\n",
		"\tfor _, x := range q.noWaits[:0] {\n",
	},
	{
		"a timer is not moved forward", "internal/machine/timers.go",
		"if due == 0 || q.timer != 0 && q.timer <= due {",
		"if due == 0 || q.timer != 0 {",
	},
	{"a clock goes back", "internal/machine/apply.go", "m.Now = max(m.Now, at+m.Ahead)", "m.Now = at + m.Ahead"},
	{
		"a dead message is not ordered to be moved", "internal/machine/deadletter.go",
		"\tq.dyingBytes += int64(e.Size)\n\treturn append(out, q.forwardEffect(d))",
		"\tq.dyingBytes += int64(e.Size)\n\treturn out",
	},
	{
		"a dead message is moved twice", "internal/machine/deadletter.go",
		"\tif moved {\n\t\t_, out = source.finishDeadLetter(seq, where, out)",
		"\tif moved && res.Kept > 1 {\n\t\t_, out = source.finishDeadLetter(seq, where, out)",
	},
	{
		"a move forgets its queue that is gone", "internal/machine/deadletter.go",
		"\tif moved {\n\t\t_, out = source.finishDeadLetter(seq, where, out)",
		"\tif moved || true {\n\t\t_, out = source.finishDeadLetter(seq, where, out)",
	},
	{
		"a dead-letter cycle is not seen", "internal/model/deathhistory.go",
		"\t\tif h.Queue == target {\n",
		"\t\tif h.Queue == target+target {\n",
	},
	{"a moved message keeps its TTL", "internal/machine/deadletterroute.go", "\tm.TTL = 0\n", ""},
	{"a new leader orders no moves", "internal/machine/deathorder.go", "q.dying == nil || q.dropped", "q.dying == nil || !q.dropped"},
	{
		"a body is freed while its message is dead", "internal/machine/deadletter.go",
		"\tq.dyingBytes += int64(e.Size)\n\treturn append(out, q.forwardEffect(d))",
		"\tq.dyingBytes += int64(e.Size)\n\treturn append(out, q.forwardEffect(d), Effect{Kind: EffectFree, Ref: e.Ref})",
	},
	{
		"purged bodies are kept", "internal/machine/purge.go",
		"\t\tq.removedFromDelayed(&d)\n\t\tout = q.free(d.Entry, out)",
		"\t\tq.removedFromDelayed(&d)\n\t\tq.free(d.Entry, nil)",
	},
	{
		"a purge takes unacked messages", "internal/machine/purge.go",
		"\tn := uint64(0)\n\tfor q.ready.Len() > 0 {",
		"\tn := uint64(0)\n\tfor q.ledger.Len() > 0 {\n\t\tout = q.free(q.endDelivery(q.ledger.NextDeadline()), out)\n\t\tn++\n\t}\n" +
			"\tfor q.ready.Len() > 0 {",
	},
	{
		"a message for several queues is in the first", "internal/machine/publish.go",
		"Duplicates - before\n",
		"Duplicates - before\n\t\tbreak\n",
	},
	{
		"a session does not end for its last consumer", "internal/machine/clientlease.go",
		"if gone(c.ID()) {\n",
		"if gone(c.ID()) && len(q.consumers.All()) > 1 {\n",
	},
	{
		"a consumer of an old session attaches", "internal/machine/consumers.go",
		"return id.Session() == m.session ||",
		"return id.Session() <= m.session ||",
	},
	{
		"only ready messages keep a queue from being deleted", "internal/machine/declare.go",
		"only&model.OnlyEmpty != 0 && q.Size() > 0",
		"only&model.OnlyEmpty != 0 && q.ready.Len() > 0",
	},
	{
		"consumers are not told of a deleted queue", "internal/machine/purge.go",
		"\t\tout = append(out, Effect{Kind: EffectGone, Queue: q.Def.ID, Consumer: c.ID()})\n",
		"",
	},
	{
		"a consumer is not told of a cancelled message", "internal/machine/editmessage.go",
		"\tout = append(out, Effect{Kind: EffectWithdraw, Queue: q.Def.ID, Consumer: holder.ID(), Tag: dv.Tag()})\n",
		"",
	},
	{"an edit replaces what was not read", "internal/machine/editmessage.go", "\tcase c.Ref != e.Ref:\n", "\tcase c.Ref > e.Ref:\n"},
	{"an edited body is kept", "internal/machine/editmessage.go", "\tout = append(out, Effect{Kind: EffectFree, Ref: e.Ref})\n", ""},
	{
		"a replayed message is in both queues", "internal/machine/editmessage.go",
		"\treturn res, q.replayed(e, where, out)",
		"\t_ = where\n\tq.putBack(p, e)\n\treturn res, out",
	},
	{
		"an id is remembered for too long", "internal/machine/duplicates.go",
		"\t\tid.Until = q.now + model.Instant(d.Window)\n",
		"\t\tid.Until = q.now + 2*model.Instant(d.Window)\n",
	},
	{
		"a duplicate is taken", "internal/machine/duplicates.go",
		"\tq.Count.Duplicates++\n",
		"\tq.Count.Duplicates++\n\tif in.Priority == 0 {\n\t\treturn false, 0, out\n\t}\n",
	},
	{
		"a snapshot forgets ids", "internal/machine/dedup/snapshot.go",
		"\t\tx.putInOrder(id)\n\t\tkeys = append(keys, keyed{id.Key, id.Number})\n\t\tlast = id\n", "\t\tlast = id\n",
	},
	{
		"a snapshot omits failures", "internal/machine/backlog/entry.go",
		"dst = wire.AppendUvarint(dst, uint64(e.Failures))",
		"dst = wire.AppendUvarint(dst, 0)",
	},
	{"a snapshot forgets a counter", "internal/machine/snapshot.go", "&c.Released, &c.TimedOut, ", "&c.Released, "},
	{
		"a snapshot ends delays", "internal/machine/snapshotdecode.go",
		"d := delayed{at: model.Instant(r.Varint()), Entry: backlog.DecodeEntry(r, q.Def.Priorities)}",
		"d := delayed{at: model.Instant(r.Varint() &^ (1<<62 - 1)), Entry: backlog.DecodeEntry(r, q.Def.Priorities)}",
	},
	{
		"a snapshot ends deadlines", "internal/machine/ledger/snapshot.go",
		"tag: tag, deadline: deadline, extended: extended}",
		"tag: tag, deadline: deadline + 1, extended: extended}",
	},
	{
		"a snapshot forgets who was served last", "internal/machine/ledger/snapshot.go",
		"c.lastServed = in.Uvarint()",
		"c.lastServed = in.Uvarint() & 0",
	},
	{
		"each command activates a consumer", "internal/machine/consumers.go",
		"\tcase active == nil:\n\t\treturn q.consumers.Candidate()\n",
		"\tcase active == nil || q.consumers.Candidate() != active:\n\t\treturn q.consumers.Candidate()\n",
	},
	{
		"one who stands by is served", "internal/machine/ledger/consumer.go",
		"c.outstanding < c.limit() && !c.standby",
		"c.outstanding < c.limit()",
	},
	{
		"the last to come is active next", "internal/machine/ledger/singleactive.go",
		"c.priority > best.priority) {\n\t\t\tbest = c\n\t\t\tif c.priority == r.topPriority {",
		"c.priority >= best.priority) {\n\t\t\tbest = c\n\t\t\tif false {",
	},
	{
		"a consumer is active only after the dispatch", "internal/machine/apply.go",
		"q.dispatch(q.elect(q.fireTimers(out)))",
		"q.elect(q.dispatch(q.fireTimers(out)))",
	},
	{
		"a missed deadline ends the activity", "internal/machine/ack.go",
		"\t\tq.Count.TimedOut++\n",
		"\t\tq.Count.TimedOut++\n\t\tif q.Def.SingleActiveConsumer {\nq.consumers.Cancel(holder, true)\n}\n",
	},
	{
		"epochs begin anew with each declaration", "internal/machine/consumers.go",
		"return uint64(q.Def.ID)<<32 | uint64(q.consumers.EpochCount())",
		"return uint64(q.consumers.EpochCount())",
	},
	{
		"a snapshot takes epochs back", "internal/machine/ledger/snapshot.go",
		"\ta.count = model.DecodeUint32(in)\n",
		"\ta.count = min(model.DecodeUint32(in), 2)\n",
	},
	{
		"jitter is drawn, not computed", "internal/machine/retry.go",
		"\treturn route.Mix64(route.Mix64(route.Mix64(",
		"for drawn := range map[uint64]int{1: 0, 2: 0, 3: 0, 4: 0} { seq = seq*5 + drawn }\nreturn route.Mix64(route.Mix64(route.Mix64(",
	},
	{
		"the order comes out of a map", "internal/machine/leadership.go",
		"\tfor _, q := range m.Order {\n\t\tq = m.queue(q.Def.ID)\n\t\tout = q.leaveAll(",
		"\tfor _, q := range m.Queues {\n\t\tq = m.queue(q.Def.ID)\n\t\tout = q.leaveAll(",
	},
}

func TestPlanted(t *testing.T) {
	find := planted.Fails(`seed \d+: \w+: .*`, []string{"-test.run=^TestSim$", "-sim.seeds=200", "-seed=1"})
	var all []planted.Bug
	for _, m := range mistakes {
		edit := planted.Edit{File: m.file, Right: m.right, Wrong: m.wrong}
		all = append(all, planted.Bug{Name: m.name, Edits: []planted.Edit{edit}, Find: find})
	}
	planted.Run(t, all)
}
