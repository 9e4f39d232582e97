package simulation

import (
	"strconv"
	"time"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/sim"
)

// This file is the part of the adapter for durable jobs. Names and values are single digits, and sim.Entry has the numbers of
// model.EntryKind.

func simDigit(n int) string { return strconv.Itoa(n) }

func simRecord(c *sim.Command) machine.Record {
	w := model.JournalWrite{Kind: model.EntryKind(c.Entry), Name: simDigit(c.Name), Wait: c.Pause}
	if c.Entry == sim.Stepped {
		w.Value = simDigit(int(c.Value))
	}
	return machine.Record{Queue: model.QueueID(c.Queue), Consumer: model.ConsumerID(c.Consumer), Tag: c.Tag, Slot: c.Slot, JournalWrite: w}
}

func simSignal(c *sim.Command) machine.Signal {
	id := model.MessageID{Number: c.Message.Number}.String()
	if c.Message.Key != 0 {
		id = strconv.FormatUint(c.Message.Key, 10)
	}
	key := model.KeyOf([]byte(id))
	return machine.Signal{Queue: model.QueueID(c.Queue), Key: key, Name: simDigit(c.Name), Value: simDigit(int(c.Value))}
}

func simValue(e model.JournalEntry) byte {
	if e.Value == "" {
		return 0
	}
	return e.Value[0] - '0'
}

func simJournal(stored model.Journal) (j sim.Journal) {
	for e := range stored.All {
		if at := &j[e.Name[0]-'0']; e.Kind == model.EntrySignal {
			at.Early = simValue(e)
		} else {
			at.Entry = sim.Entry(e.Kind)
			at.Value = simValue(e)
		}
	}
	return j
}

// journalOf returns the journal of the message that a Change names, as a Replay reads it.
func (s *simSystem) journalOf(c *sim.Command) model.Journal {
	q := s.m.Queues[model.QueueID(c.Queue)]
	if q == nil {
		return ""
	}
	p, _, ok := q.Locate(model.Position{Seq: c.Seq})
	if !ok {
		return ""
	}
	j := q.ItemAt(p).Journal
	if _, suspended := j.Pending(); suspended {
		return ""
	}
	return j
}

func simStatus(s *sim.Spec) (d model.StatusMemory) {
	if s.Tracked {
		d.Window = time.Minute
	}
	return d
}
