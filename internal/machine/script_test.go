package machine

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: every rule for a queue can be read as an example, and keeps to it. Method: the scripts in testdata/scripts. A step is commands, a
// line of dashes, and what was recorded: answers that are not plain ok, and effects. -rewrite records anew, and the diff is what has to be
// reviewed. Every script runs twice: the second time the machine goes through a snapshot after each command, which must change nothing but
// when it asks to be woken.
//
//	queue q [priorities=N] [retries=N|none|forever] [retry=MIN[..MAX]|D,D,..] [factor=F] [jitter=J] [deadline=D] [discard] [dead=EXCHANGE]
//	      [ttl=D|none] [groups=N|none] [lower-one-in=N] [aging=D] [bump] [max=N] [max-bytes=N] [overflow=drop|dead-letter|block] [single]
//	      [rate=N] [per=D] [burst=N] [expires=D] [tail]
//	update q [the same]               single: one active consumer
//	exchange e | bind e q
//	delete q [if-unused] [if-empty] | delete-exchange e [if-unused]
//	open [lost] | attach c1 q [prefetch=N] [priority=N] | detach c1 [lost]
//	      [dedup=D] [until-done] [duplicate=replace|bump] [max-ids=N] [inbox=D] [inbox-ids=N]
//	enqueue m1 q[,q2] [priority=N] [ttl=D|none] [delay=D] [id=ID] [group=WORD]     none: NoWait
//	ack c1 N | nack c1 N [pause=D] [note=WORD] | reject c1 N [note=WORD] | release c1 N [pause=D] | extend c1 N by=D
//	done c1 N id=ID                   an ack that goes into the inbox
//	ack-up-to c1 N | take c1
//	tick [+D] | at +D                 move the clock, with a command or without
//	schedule s [every=D] | update-schedule s [every=D] [one] | delete-schedule s | show-schedule s       one: CatchUpOne
//	fire s [m1 q[,q2]] [due=D] [at=D] next=D [skipped=N] [elsewhere|unroutable]    times from the start; due: as it is
//	pause q | resume q | purge q | move m1 q TARGET[,TARGET] [priority=N] [group=WORD] | forwarded m1 q
//	enter m1 q turn=N [first]         m1 was told to wait
//	cancel m1 q | promote m1 q | priority m1 q N | edit m1 q as=m2 [read=m3] | replay m1 q TARGET [priority=N] | replayed m1 q
//	snapshot                          go on with a machine that was decoded, and leads
//	show q                            what the queue holds
//
// q@2 is the queue with id 2, be it gone; parked is the parking queue. A settlement names its delivery by consumer and tag, and the harness
// adds the slot that came with the delivery. Consumers keep their id while their session lasts. Times in outcomes count from the start of
// the script.

var rewriteFlag = flag.Bool("rewrite", false, "record the outcomes of testdata/scripts anew")

func TestMachineScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/scripts/*.txt")
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(files), 25)
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			got := newScript(t, false).run(string(text))
			again := newScript(t, true).run(string(text))
			require.Equal(t, withoutWakes(got), withoutWakes(again), "a snapshot after each command changes the outcome")
			if *rewriteFlag {
				require.NoError(t, os.WriteFile(file, []byte(got), 0o644))
				return
			}
			require.Equal(t, string(text), got, "review the difference, then run with -rewrite")
		})
	}
}

func withoutWakes(s string) string {
	lines := slices.DeleteFunc(strings.Split(s, "\n"), func(l string) bool { return strings.HasPrefix(l, "wake ") || l == "ok" })
	return strings.Join(lines, "\n")
}

// script runs one file.
type script struct {
	t         *testing.T
	m         *Machine
	snapshots bool // after each command
	start     model.Instant
	now       model.Instant
	ref       logapi.Ref
	held      map[logapi.Ref]int
	messages  map[logapi.Ref]string
	consumers map[string]scriptConsumer
	slots     map[plainTag]model.SlotID
	out       strings.Builder
}

type scriptConsumer struct {
	id    model.ConsumerID
	queue model.QueueID
}

func newScript(t *testing.T, snapshots bool) *script {
	s := &script{
		t: t, m: NewMachine(RoleAll, topology.New(topology.Limits{})),
		snapshots: snapshots, start: model.Instant(1_700_000_000 * time.Second), held: map[logapi.Ref]int{},
		messages: map[logapi.Ref]string{}, consumers: map[string]scriptConsumer{}, slots: map[plainTag]model.SlotID{},
	}
	s.now = s.start
	s.m.Apply(1, AppendOpen(nil, s.now, false), nil)
	s.ref = 1
	return s
}

// run returns the text with the outcomes that the machine gives.
func (s *script) run(text string) string {
	var result strings.Builder
	for i, step := range strings.Split(strings.TrimSpace(text), "\n\n") {
		if i > 0 {
			result.WriteString("\n")
		}
		commands, _, _ := strings.Cut(step, "\n----")
		result.WriteString(commands + "\n")
		s.out.Reset()
		n := 0
		for line := range strings.Lines(commands) {
			line, _, _ = strings.Cut(strings.TrimSpace(line), "#")
			if words := strings.Fields(line); len(words) > 0 {
				s.command(words)
				n++
			}
		}
		if n == 0 { // only comments
			continue
		}
		if s.out.Len() == 0 {
			s.out.WriteString("ok\n")
		}
		result.WriteString("----\n" + s.out.String())
	}
	s.drained()
	return result.String()
}

// drained checks that nothing is held but by messages that are there.
func (s *script) drained() {
	holders := map[logapi.Ref]int{}
	_, err := DecodeMachine(s.m.AppendTo(nil), func(ref logapi.Ref) { holders[ref]++ })
	require.NoError(s.t, err)
	require.Equal(s.t, holders, s.held, "references to bodies")
}

func (s *script) say(format string, args ...any) { fmt.Fprintf(&s.out, format+"\n", args...) }

// scriptArgs are the arguments of a command in a script: those with a value, such as prefetch=3, and the others.
type scriptArgs struct {
	s     *script
	words []string
	value map[string]string
}

func (a *scriptArgs) has(flag string) bool { return slices.Contains(a.words, flag) }

func (a *scriptArgs) word(i int) string {
	require.Greater(a.s.t, len(a.words), i, "too few words: %v", a.words)
	return a.words[i]
}

func (a *scriptArgs) number(name string, otherwise int) int {
	v, ok := a.value[name]
	if !ok {
		return otherwise
	}
	return a.s.atoi(v)
}

func (a *scriptArgs) duration(name string, otherwise time.Duration) time.Duration {
	v, ok := a.value[name]
	if !ok {
		return otherwise
	}
	return a.s.duration(v)
}

func (a *scriptArgs) share(name string) (f float64) {
	if v, ok := a.value[name]; ok {
		var err error
		f, err = strconv.ParseFloat(v, 64)
		require.NoError(a.s.t, err)
	}
	return f
}

func (s *script) atoi(v string) int {
	n, err := strconv.Atoi(v)
	require.NoError(s.t, err)
	return n
}

func (s *script) duration(v string) time.Duration {
	d, err := time.ParseDuration(v)
	require.NoError(s.t, err)
	return d
}

// queue is the id of the present queue of that name, or the number after an @: q@2 is the queue with id 2.
func (s *script) queue(name string) model.QueueID {
	if _, id, ok := strings.Cut(name, "@"); ok {
		return model.QueueID(s.atoi(id))
	}
	if name == "parked" {
		return model.ParkingID
	}
	def, ok := s.m.Topology.Queue(name)
	require.True(s.t, ok, "no queue %q", name)
	return def.ID
}

func (s *script) queues(list string) (ids []model.QueueID) {
	for name := range strings.SplitSeq(list, ",") {
		ids = append(ids, s.queue(name))
	}
	return ids
}

func (s *script) queueName(id model.QueueID) string {
	if id == model.ParkingID {
		return "parked"
	}
	if def, ok := s.m.Topology.QueueByID(id); ok {
		return def.Name
	}
	return fmt.Sprintf("@%d", id)
}

func (s *script) consumer(name string) scriptConsumer {
	c, ok := s.consumers[name]
	require.True(s.t, ok, "no consumer %q", name)
	return c
}

func (s *script) consumerName(id model.ConsumerID) string {
	for name, c := range s.consumers {
		if c.id == id {
			return name
		}
	}
	return fmt.Sprintf("%x", uint64(id))
}

// seq is that of the message by that name in a queue; one that is not there has seq 0.
func (s *script) seq(name string, id model.QueueID) uint64 {
	return s.entry(name, id).Seq
}

func (s *script) entry(name string, id model.QueueID) (found model.Entry) {
	if q := s.m.Queues[id]; q != nil {
		seen, _ := q.Browse(model.FirstPosition(model.StateReady), 255, q.Size()+1, nil)
		for i := range seen {
			if s.messages[seen[i].Entry.Ref] == name {
				found = seen[i].Entry
			}
		}
	}
	return found
}

func (s *script) when(at model.Instant) string {
	return "+" + time.Duration(at-s.start).String()
}

// command carries out one line.
func (s *script) command(words []string) {
	a := &scriptArgs{s: s, value: map[string]string{}}
	for _, w := range words {
		if name, v, ok := strings.Cut(w, "="); ok {
			a.value[name] = v
		} else {
			a.words = append(a.words, w)
		}
	}
	switch a.words[0] {
	case "at":
		s.now += model.Instant(s.duration(a.word(1)))
	case "tick":
		if len(a.words) > 1 {
			s.now += model.Instant(s.duration(a.word(1)))
		}
		s.apply(AppendTick(nil, s.now))
	case "queue":
		s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{s.definition(a)}))
	case "update":
		s.apply(AppendUpdate(nil, s.now, 0, s.definition(a)))
	case "exchange":
		s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{route.Exchange{Name: a.word(1)}}))
	case "bind":
		s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{route.Binding{Exchange: a.word(1), Queue: a.word(2)}}))
	case "delete":
		s.apply(AppendRemove(nil, s.now, 0, a.only(), []model.Declaration{model.Settings{Name: a.word(1)}}))
	case "delete-exchange":
		s.apply(AppendRemove(nil, s.now, 0, a.only(), []model.Declaration{route.Exchange{Name: a.word(1)}}))
	case "open":
		s.apply(AppendOpen(nil, s.now, a.has("lost")))
	case "attach":
		s.attach(a)
	case "detach":
		c := s.consumer(a.word(1))
		s.apply(Detach{Queue: c.queue, Consumer: c.id, Failed: a.has("lost")}.AppendTo(nil, s.now))
	case "enqueue":
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), s.queues(a.word(2)))
		s.message(a, cmd, len(s.queues(a.word(2))))
	case "move":
		source := s.queue(a.word(2))
		cmd := model.AppendTargets(model.AppendMove(nil, s.now, source, s.seq(a.word(1), source)), s.queues(a.word(3)))
		s.message(a, cmd, len(s.queues(a.word(3))))
	case "forwarded":
		source := s.queue(a.word(2))
		s.apply(AppendForwarded(nil, s.now, source, s.seq(a.word(1), source)))
	case "ack", "done", "nack", "reject", "release", "extend":
		s.settle(a)
	case "ack-up-to":
		c := s.consumer(a.word(1))
		s.apply(AckUpTo{Queue: c.queue, Consumer: c.id, Tag: uint64(s.atoi(a.word(2)))}.AppendTo(nil, s.now))
	case "take":
		s.take(a)
	case "cancel", "promote", "priority", "edit", "replay", "replayed":
		s.amend(a)
	case "schedule":
		s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{a.schedule()}))
	case "update-schedule":
		s.apply(AppendUpdate(nil, s.now, 0, a.schedule()))
	case "delete-schedule":
		s.apply(AppendRemove(nil, s.now, 0, 0, []model.Declaration{model.Schedule{Name: a.word(1)}}))
	case "show-schedule":
		s.showSchedule(s.schedule(a.word(1)))
	case "fire":
		s.answerSchedule(a)
	case "pause", "resume":
		s.apply(AppendPause(nil, s.now, s.queue(a.word(1)), a.words[0] == "pause"))
	case "enter":
		cmd := AppendBlockedEnqueue(nil, s.now, uint64(a.number("turn", 0)), a.has("first"))
		s.message(a, model.AppendTargets(cmd, s.queues(a.word(2))), 1)
	case "purge":
		s.apply(AppendPurge(nil, s.now, s.queue(a.word(1))))
	case "snapshot":
		s.snapshot()
		s.effects(s.m.Lead(nil))
	case "show":
		s.show(s.m.Queues[s.queue(a.word(1))])
	default:
		require.Fail(s.t, "unknown command", "%v", words)
	}
}

func (a *scriptArgs) only() (only model.RemoveOnly) {
	if a.has("if-unused") {
		only |= model.OnlyUnused
	}
	if a.has("if-empty") {
		only |= model.OnlyEmpty
	}
	return only
}

func (s *script) definition(a *scriptArgs) model.Settings {
	def := model.Settings{Name: a.word(1), Priorities: a.number("priorities", 0), AckDeadline: a.duration("deadline", 0)}
	def.GroupConcurrency = model.NoLimit
	if a.value["groups"] != "none" {
		def.GroupConcurrency = a.number("groups", 0)
	}
	def.Fairness = model.Fairness{LowerOneIn: a.number("lower-one-in", 0), Aging: a.duration("aging", 0)}
	def.BumpOnRedelivery = a.has("bump")
	def.SingleActiveConsumer = a.has("single")
	def.Rate = model.Rate{Deliveries: a.number("rate", 0), Per: a.duration("per", 0), Burst: a.number("burst", 0)}
	def.MaxMessages = int64(a.number("max", 0))
	def.MaxBytes = int64(a.number("max-bytes", 0))
	def.Overflow = map[string]model.Overflow{"drop": model.DropHead, "dead-letter": model.DeadLetterHead,
		"block": model.Block}[a.value["overflow"]]
	switch retries := a.value["retries"]; retries {
	case "":
	case "none":
		def.MaxRetries = model.NoRetry
	case "forever":
		def.MaxRetries = model.NoLimit
	default:
		def.MaxRetries = s.atoi(retries)
	}
	if v, ok := a.value["retry"]; ok && strings.Contains(v, ",") {
		for d := range strings.SplitSeq(v, ",") {
			def.Retry.Pauses = append(def.Retry.Pauses, s.duration(d))
		}
	} else if ok {
		lowest, highest, two := strings.Cut(v, "..")
		def.Retry.Min = s.duration(lowest)
		if two {
			def.Retry.Max = s.duration(highest)
		}
	}
	def.Retry.Factor = a.share("factor")
	def.Retry.Jitter = a.share("jitter")
	def.Retry.AtTail = a.has("tail")
	def.TTL = a.ttl()
	def.DeadLetter = model.DeadLetter{Exchange: a.value["dead"], Discard: a.has("discard")}
	def.Dedup = model.Dedup{Window: a.duration("dedup", 0), UntilDone: a.has("until-done"), MaxIDs: a.number("max-ids", 0)}
	def.Inbox = model.InboxMemory{Window: a.duration("inbox", 0), MaxIDs: a.number("inbox-ids", 0)}
	def.Expires = a.duration("expires", 0)
	switch a.value["duplicate"] {
	case "replace":
		def.Dedup.OnDuplicate = model.ReplaceWaiting
	case "bump":
		def.Dedup.OnDuplicate = model.BumpWaiting
	}
	return def
}

// ttl is the value of ttl.
func (a *scriptArgs) ttl() time.Duration {
	if a.value["ttl"] == "none" {
		return model.NoWait
	}
	return a.duration("ttl", 0)
}

func (s *script) attach(a *scriptArgs) {
	name, queue := a.word(1), s.queue(a.word(2))
	c, again := s.consumers[name]
	if !again || c.id.Session() != s.m.session && !a.has("old") || c.queue != queue {
		n := model.ConsumerID(len(s.consumers) + 1)
		c = scriptConsumer{model.ConsumerID(s.m.session)<<32 | n, queue}
		s.consumers[name] = c
	}
	s.apply(Attach{
		Queue: queue, Consumer: c.id, Prefetch: int32(a.number("prefetch", 1)), Priority: int32(a.number("priority", 0)),
	}.AppendTo(nil, s.now))
}

func (s *script) settle(a *scriptArgs) {
	c := s.consumer(a.word(1))
	tag := plainTag{c.queue, c.id, uint64(s.atoi(a.word(2)))}
	v := model.Settle{Queue: c.queue, Consumer: c.id, Tag: tag.tag, Slot: s.slots[tag], Note: a.value["note"]}
	switch a.words[0] {
	case "ack":
		v.Kind = model.SettleAck
	case "done":
		v.Key = model.KeyOf([]byte(a.value["id"]))
		v.Kind = model.SettleDone
	case "nack":
		v.Pause = a.duration("pause", -1)
		v.Kind = model.SettleNack
	case "reject":
		v.Kind = model.SettleReject
	case "release":
		v.Pause = a.duration("pause", 0)
		v.Kind = model.SettleRelease
	case "extend":
		v.Pause = a.duration("by", 0)
		v.Kind = model.SettleExtend
	}
	s.apply(v.AppendTo(nil, s.now))
}

func (s *script) take(a *scriptArgs) {
	c := s.consumer(a.word(1))
	res := s.apply(Take{Queue: c.queue, Consumer: c.id}.AppendTo(nil, s.now))
	if res.Answer.Code == AnswerOK {
		e, err := DecodeDelivery(res.Answer.Data)
		require.NoError(s.t, err)
		s.say("taken %s", s.unacked(&e))
	}
}

func (s *script) amend(a *scriptArgs) {
	id := s.queue(a.word(2))
	e := s.entry(a.word(1), id)
	c := model.Change{Queue: id, Position: model.Position{Seq: e.Seq}, Ref: e.Ref}
	if q := s.m.Queues[id]; q != nil {
		c.Position.Seq = q.number(Entry{Seq: e.Seq, HasOptional: q.optionals != nil})
	}
	for ref, name := range s.messages {
		if name == a.value["read"] {
			c.Ref = ref
		}
	}
	switch a.words[0] {
	case "cancel":
		c.What = model.ChangeCancel
	case "promote":
		c.What = model.ChangePromote
	case "priority":
		c.Priority = uint8(s.atoi(a.word(3)))
		c.What = model.ChangePriority
	case "replayed":
		c.What = model.ChangeReplayed
	case "edit":
		c.What = model.ChangeEdit
		a.words[1] = a.value["as"]
		s.message(a, model.AppendTargets(c.AppendTo(nil, s.now), nil), 1)
		return
	case "replay":
		c.What = model.ChangeReplay
		s.message(a, model.AppendTargets(c.AppendTo(nil, s.now), s.queues(a.word(3))), 1)
		return
	}
	s.apply(c.AppendTo(nil, s.now))
}

// message ends a command with a message and names it.
func (s *script) message(a *scriptArgs, cmd []byte, targets int) {
	m := model.Message{
		Priority: uint8(a.number("priority", 0)), TTL: a.ttl(), ID: a.value["id"], GroupID: a.value["group"], Body: []byte(a.word(1)),
	}
	if d := a.duration("delay", 0); d > 0 {
		m.DeliverAt = time.Unix(0, int64(s.now)).Add(d)
	}
	cmd = model.AppendMessage(cmd, &m, model.MessageID{}, nil)
	s.messages[s.ref+1] = a.word(1)
	if res := s.apply(cmd); res.Kept != targets && res.Answer.Code == AnswerOK {
		s.say("kept %d of %d", res.Kept, targets)
	}
}

func (s *script) apply(cmd []byte) Applied {
	s.ref++
	res, out := s.m.Apply(s.ref, cmd, nil)
	s.m.Check()
	if res.Kept > 0 {
		s.held[s.ref] = res.Kept
	}
	switch code := res.Answer.Code; {
	case code == AnswerOK:
	case code == AnswerGone:
		s.say("the queue is gone")
	case code == AnswerStale:
		s.say("stale")
	case code == AnswerEmpty:
		s.say("empty")
	case code == AnswerHeld:
		s.say("held back")
	case code == AnswerTooMany:
		s.say("too many")
	case code == AnswerAbsent:
		s.say("absent")
	case code == AnswerNotWaiting:
		s.say("not waiting")
	case code == AnswerFull:
		s.refused(res.Answer)
	case code >= AnswerNumber:
		s.say("%d", code-AnswerNumber)
	default:
		err := DecodeError(res.Answer.Data)
		s.say("refused: %v", err)
		if len(sentinelsOf(err)) == 0 {
			require.Fail(s.t, "a refusal matches no sentinel", "%v", err)
		}
	}
	s.effects(out)
	if s.snapshots {
		s.snapshot()
	}
	return res
}

// snapshot replaces the machine by one that its snapshot makes.
func (s *script) snapshot() {
	b := s.m.AppendTo(nil)
	m, err := DecodeMachine(b, func(logapi.Ref) {})
	require.NoError(s.t, err)
	require.True(s.t, bytes.Equal(b, m.AppendTo(nil)))
	s.m = m
	s.m.Check()
}

func (s *script) effects(out []Effect) {
	for i := range out {
		e := &out[i]
		switch e.Kind {
		case EffectDeliver:
			s.say("deliver %s", s.unacked(e))
		case EffectWithdraw:
			s.say("withdraw %s %d", s.consumerName(e.Consumer), e.Tag)
		case EffectGone:
			s.say("gone %s", s.consumerName(e.Consumer))
		case EffectForward:
			s.say("forward %s", s.death(s.messages[e.Ref], e.Reason, e.Note, e.At, s.queueName(e.Queue)))
		case EffectFree:
			s.say("free %s", s.messages[e.Ref])
			s.held[e.Ref]--
			require.GreaterOrEqual(s.t, s.held[e.Ref], 0)
			if s.held[e.Ref] == 0 {
				delete(s.held, e.Ref)
			}
		case EffectWake:
			if e.At == 0 {
				s.say("wake never")
			} else {
				s.say("wake %s", s.when(e.At))
			}
		case EffectTopology:
			s.say("topology")
		case EffectDeleted:
			s.say("deleted %s with %d messages: %s", e.Note, e.Seq, e.Cause())
		case EffectActive:
			s.say("active %s epoch %d.%d", s.consumerName(e.Consumer), e.Seq>>32, uint32(e.Seq))
		case EffectScheduleDue:
			s.say("ask %s at %s", s.scheduleName(model.ScheduleID(e.Seq)), s.timeOf(e.At))
		default:
			require.Fail(s.t, "unknown effect", "%+v", e)
		}
	}
}

// unacked describes a delivery and remembers its slot.
func (s *script) unacked(e *Effect) string {
	s.slots[plainTag{e.Queue, e.Consumer, e.Tag}] = e.Slot
	text := fmt.Sprintf("%s %s tag=%d", s.consumerName(e.Consumer), s.messages[e.Ref], e.Tag)
	return text + counts(e.Deliveries, 1, e.Failures) + " until " + s.when(e.At)
}

// counts says how often, where it is not the usual.
func counts(deliveries, usual, failures uint32) (text string) {
	if deliveries != usual {
		text += fmt.Sprintf(" deliveries=%d", deliveries)
	}
	if failures > 0 {
		text += fmt.Sprintf(" failures=%d", failures)
	}
	return text
}

func (s *script) death(name string, reason model.DeathReason, note string, at model.Instant, queue string) string {
	text := fmt.Sprintf("%s from %s: %s at %s", name, queue, reason, s.when(at))
	if note != "" {
		text += fmt.Sprintf(" (%s)", note)
	}
	return text
}

// show says what q holds, in the order in which it would be served.
func (s *script) show(q *Queue) {
	var ready []string
	q.ready.Each(func(e Entry) bool {
		text := s.messages[e.Ref] + counts(e.Deliveries, 0, e.Failures)
		if q.Def.Priorities > 1 {
			text = fmt.Sprintf("%d:%s", e.Level, text)
		}
		ready = append(ready, text)
		return true
	})
	// each goes from the lowest level; what is served first stands first here.
	slices.SortStableFunc(ready, func(a, b string) int { return s.level(b) - s.level(a) })
	s.say("%s", strings.TrimSpace("ready: "+strings.Join(ready, ", ")))
	for _, c := range q.consumers.All() {
		text := fmt.Sprintf("%s holds %d of %d:", s.consumerName(c.ID()), c.Unacked(), c.Prefetch())
		for slot := c.Oldest(); slot != model.NoSlot; slot = q.ledger.At(slot).NextOfHolder() {
			dv := q.ledger.At(slot)
			text += fmt.Sprintf(" %s(%d)", s.messages[dv.Ref], dv.Tag())
		}
		if q.consumers.Active() == c {
			text += " active"
		}
		s.say("%s", text)
	}
	if btree.Len(q.delayed) > 0 {
		btree.Ascend(q.delayed, func(d delayed) bool {
			s.say("delayed: %s%s until %s", s.messages[d.Ref], counts(d.Deliveries, 0, d.Failures), s.when(d.at))
			return true
		})
	}
	if btree.Len(q.dying) > 0 {
		btree.Ascend(q.dying, func(d dying) bool {
			s.say("dying: %s", s.death(s.messages[d.Ref], d.reason, d.note, d.at, q.Def.Name))
			return true
		})
	}
	c := q.Count
	s.say("enqueued %d delivered %d acked %d failed %d released %d timed-out %d dead %d discarded %d moved %d purged %d",
		c.Enqueued, c.Delivered, c.Acked, c.Failed, c.Released, c.TimedOut, c.Dead, c.Discarded, c.Moved, c.Purged)
	if c.Expired > 0 {
		s.say("expired %d", c.Expired)
	}
	if c.Rejected+c.Evicted > 0 {
		s.say("rejected %d evicted %d", c.Rejected, c.Evicted)
	}
	if q.blocked != (blockedPublishes{}) {
		s.say("turns given %d over %d stalled %v", q.blocked.given, q.blocked.over, q.blocked.stalled)
	}
	if c.Cancelled+c.Replayed > 0 {
		s.say("cancelled %d replayed %d", c.Cancelled, c.Replayed)
	}
	if q.Def.Inbox.Window > 0 {
		s.say("done %d inbox %d forgotten %d", c.Done, q.inbox.Len(), c.Forgotten)
	}
	if q.Def.Dedup.Enabled() {
		s.say("ids %d duplicates %d forgotten %d", q.ids.Len(), c.Duplicates, c.Forgotten)
	}
}

// refused says which queues did not take a message.
func (s *script) refused(a logapi.Answer) {
	_, refused, err := DecodeRefused(a.Data)
	require.NoError(s.t, err)
	for _, no := range refused {
		switch no.Why {
		case RefusedFull:
			s.say("%s is full", s.queueName(no.Queue))
		case RefusedLarge:
			s.say("too large for %s", s.queueName(no.Queue))
		case RefusedWaits:
			s.say("waits for %s turn=%d", s.queueName(no.Queue), no.Turn)
		}
	}
}

func (s *script) level(text string) int {
	level, _, ok := strings.Cut(text, ":")
	if !ok {
		return 0
	}
	return s.atoi(level)
}
