package repair

import (
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// Report is bourse.RepairReport.
type Report struct {
	Kept                              string
	Losses                            []Loss
	Mended, Messages, Repeats, Parked int
}

// Loss is bourse.RepairLoss.
type Loss struct {
	File      string
	Offset    int64
	Queue, ID string
	Records   int
}

// note records the losses in a corrupt range: one for each message whose ID can still be read, and one for the other records.
func (r *Report) note(t *topology.Topology, d storage.Damage) {
	before := len(r.Losses)
	add := func(id string, targets []byte) {
		if id != "" {
			r.Losses = append(r.Losses, Loss{File: d.File, Offset: d.Offset, Queue: firstTarget(t, targets), ID: id, Records: 1})
		}
	}
	others := int(d.Records)
	for _, cmd := range d.Payloads() {
		listed := len(r.Losses)
		if len(cmd) > model.CommandHeader && model.CommandKind(cmd[0]).HasParts() {
			for part := uint8(1); part <= model.MaxParts; part++ {
				b, err := model.PartOf(cmd, part)
				if err != nil {
					break
				}
				add(idIn(cmd, part), b)
			}
		} else if len(cmd) > model.CommandHeader && model.CommandKind(cmd[0]) == model.CmdEnqueue {
			add(idIn(cmd, 0), cmd[model.CommandHeader:])
		} else {
			add(idIn(cmd, 0), nil)
		}
		if len(r.Losses) > listed {
			others--
		}
	}
	if len(r.Losses) == before || others > 0 {
		r.Losses = append(r.Losses, Loss{File: d.File, Offset: d.Offset, Records: others})
	}
}

// idIn returns the ID of the message in a command, or in one part of it. It returns "" if the ID cannot be read.
func idIn(cmd []byte, part uint8) string {
	var e model.Envelope
	err := error(nil)
	if part == 0 {
		err = e.Find(cmd)
	} else {
		cmd, err = model.PartOf(cmd, part)
		if err == nil {
			err = e.FindIn(cmd)
		}
	}
	if err != nil {
		return ""
	}
	return e.IDText()
}

// firstTarget returns the name of the first queue in the encoded targets at the start of b, or "".
func firstTarget(t *topology.Topology, b []byte) string {
	r := wire.NewReader(b)
	if r.Count(1) == 0 {
		return ""
	}
	def, _ := t.QueueByID(model.QueueID(r.Uvarint()))
	return def.Name
}
