package export

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// replay is a group that applies its recorded commands.
type replay struct {
	Group
	done int // how many commands of Later it has applied
}

// advance applies the commands before end, and reports whether there were any.
func (r *replay) advance(end int) bool {
	moved := r.done < end
	for ; r.done < end; r.done++ {
		e := &r.Later[r.done]
		r.Machine.Apply(e.Ref, e.Cmd, nil)
		r.Index = e.Index
	}
	return moved
}

// align brings the machines to one moment, as the package comment describes.
func align(groups []Group) {
	all := make([]*replay, len(groups))
	byNumber := make(map[uint64]*replay, len(groups))
	for i, g := range groups {
		all[i] = &replay{Group: g}
		byNumber[g.Number] = all[i]
	}
	completed := func(e *logapi.Entry) bool {
		c, ok := machine.TransferIn(e.Cmd)
		if !ok || e.Answer.Code != machine.AnswerOK {
			return false
		}
		from := byNumber[c.Source]
		return from == nil || from.Index >= c.Seen && !from.Machine.TransferPending(c.Transfer)
	}
	for moved := true; moved; {
		moved = false
		for _, r := range all {
			end := r.Reach
			for end > r.done && !completed(&r.Later[end-1]) {
				end--
			}
			moved = r.advance(end) || moved
			seen := map[uint64]uint64{}
			for source, index := range r.Machine.Seen {
				seen[source] = max(seen[source], index)
			}
			for _, from := range all {
				end := from.done
				for end < from.Reach && from.Later[end].Index <= seen[from.Number] {
					end++
				}
				moved = from.advance(end) || moved
			}
		}
	}
	for _, r := range all {
		for _, e := range r.Later[r.done:] {
			kind := model.CommandKind(e.Cmd[0])
			// A transfer can still be complete here, if a repeat of it has made its source advance beyond the moment of the cut.
			if r.Number == metadataGroup && kind != model.CmdScheduleRun || kind == model.CmdPlace || completed(&e) ||
				e.Answer.Code == machine.AnswerOK && r.Machine.OnlyAdds(e.Cmd) {
				r.Machine.Apply(e.Ref, e.Cmd, nil)
			}
		}
	}
}
