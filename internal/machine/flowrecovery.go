package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// These commands need RulesDurable. The first five are for the replica of ParkingQueue.

func appendRecovery(dst []byte, at model.Instant, op byte) []byte {
	return append(model.AppendHeader(dst, model.CmdFlowRecovery, at), op)
}

// AppendFlowSync appends a command that makes the queues of a flow confirm their reports, see FlowStatus.Syncing. The answer is AnswerOK
// or AnswerAbsent.
func AppendFlowSync(dst []byte, at model.Instant, id string) []byte {
	return model.KeyOf([]byte(id)).AppendTo(appendRecovery(dst, at, model.RecoveryOpSync))
}

// AppendFlowRetry appends a command that retries a flow. The answer is AnswerOK, AnswerAbsent or AnswerError.
func AppendFlowRetry(dst []byte, at model.Instant, id string) []byte {
	return model.KeyOf([]byte(id)).AppendTo(appendRecovery(dst, at, model.RecoveryOpRetry))
}

// AppendFlowSkip appends a command that gives up a step. The answer is that of AppendFlowRetry.
func AppendFlowSkip(dst []byte, at model.Instant, id, step string) []byte {
	return wire.AppendString(model.KeyOf([]byte(id)).AppendTo(appendRecovery(dst, at, model.RecoveryOpSkip)), step)
}

// AppendFlowSkipRetrying is AppendFlowSkip for a step that may be in its queue.
func AppendFlowSkipRetrying(dst []byte, at model.Instant, id, step string, in model.QueuedJob) []byte {
	dst = wire.AppendString(model.KeyOf([]byte(id)).AppendTo(appendRecovery(dst, at, model.RecoveryOpSkipRetrying)), step)
	return wire.AppendUvarint(wire.AppendVarint(dst, in.Run), in.Number)
}

// AppendFlowsFsynced appends the command that Queue.AwaitsFsync asks for. It must be durable before it is applied.
func AppendFlowsFsynced(dst []byte, at model.Instant) []byte {
	return appendRecovery(dst, at, model.RecoveryOpFsynced)
}

// AppendUnreplayable appends a command that gives up one of Queue.WantedLetters. The message stays, but its flow counts it as gone.
func AppendUnreplayable(dst []byte, at model.Instant, queue model.QueueID, number uint64) []byte {
	return wire.AppendUvarint(wire.AppendUvarint(appendRecovery(dst, at, model.RecoveryOpUnreplayable), uint64(queue)), number)
}

// AwaitsFsync reports whether OnFailure of a flow waits for the command of AppendFlowsFsynced.
func (q *Queue) AwaitsFsync() bool { return q.graph().AwaitsFsync() }

// TracksJobs reports whether m has flows or dead letters that rely on RulesDurable.
func (m *Machine) TracksJobs() bool {
	q := m.Queues[model.ParkingID]
	return q != nil && q.flows.Extended()
}

// recoverFlow is Apply for a CmdFlowRecovery. r is behind the header.
func (m *Machine) recoverFlow(r *wire.Reader) engine.Answer {
	switch op := r.Byte(); op {
	case model.RecoveryOpSync, model.RecoveryOpRetry, model.RecoveryOpSkip, model.RecoveryOpSkipRetrying:
		return m.resumeFlow(op, r)
	case model.RecoveryOpFsynced:
		mustDecode(model.CmdFlowRecovery, r.Done())
		if g := m.graph(); g != nil {
			g.Fsynced(m.Now)
		}
	case model.RecoveryOpUnreplayable:
		id, number := model.QueueID(r.Uvarint()), r.Uvarint()
		mustDecode(model.CmdFlowRecovery, r.Done())
		if q := m.queue(id); q != nil && q.flows.IsWanted(number) {
			q.letterLost(number, model.LossUnreplayable)
		}
	case model.RecoveryOpSignal:
		c := decodeStepSignal(r)
		mustDecode(model.CmdFlowRecovery, r.Done())
		return m.signalStep(&c)
	case model.RecoveryOpSeal, model.RecoveryOpUnseal:
		seals := decodeSeals(r)
		mustDecode(model.CmdFlowRecovery, r.Done())
		if op == model.RecoveryOpSeal {
			return m.sealFlows(seals)
		}
		m.unsealFlows(seals)
	case model.RecoveryOpKeepQueue:
		id := model.QueueID(r.Uvarint())
		mustDecode(model.CmdFlowRecovery, r.Done())
		m.keepQueue(id)
	default:
		mustDecode(model.CmdFlowRecovery, wire.ErrMalformed)
	}
	return engine.Answer{}
}

func (m *Machine) resumeFlow(op byte, r *wire.Reader) engine.Answer {
	key, step := model.DecodeIDKey(r), ""
	skips := op == model.RecoveryOpSkip || op == model.RecoveryOpSkipRetrying
	if skips {
		step = r.String()
	}
	var in model.QueuedJob
	if op == model.RecoveryOpSkipRetrying {
		in = model.QueuedJob{Run: r.Varint(), Number: r.Uvarint()}
	}
	mustDecode(model.CmdFlowRecovery, r.Done())
	var err error
	switch g := m.graph(); {
	case g == nil || op == model.RecoveryOpSync && !g.Sync(m.Now, key):
		return engine.Answer{Code: AnswerAbsent}
	case op == model.RecoveryOpRetry:
		err = g.Retry(m.Now, key)
	case skips:
		err = g.Skip(m.Now, key, step, in)
	}
	if err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}
	}
	return engine.Answer{}
}
