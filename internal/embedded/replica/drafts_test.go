package replica

// Goal: a replica follows the notices of a draft correctly. Method: notices are applied by hand; if the draft is right, the command
// does no work itself.

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/route"
)

// A proposer can restart its draft, and the begin of another proposer leaves that draft alone. The replica gets a piece of a command, a
// second begin and the rest.
func TestSecondBeginOfADraft(t *testing.T) {
	ds := []machine.Declaration{route.Exchange{Name: "x", Kind: route.Topic}, machine.Settings{Name: "q"}}
	for i := range 1100 {
		ds = append(ds, route.Binding{Exchange: "x", Queue: "q", Key: fmt.Sprint("a.", i)})
	}
	cmd := machine.AppendDeclare(nil, 0, 0, machine.TopologyLimits{}, ds)
	const ours, other, part = 1, 2, 100
	for name, c := range map[string]struct {
		id   uint64
		rest []byte
	}{
		"the same proposer": {ours, cmd},
		"another proposer":  {other, cmd[part:]},
	} {
		t.Run(name, func(t *testing.T) {
			env := &Env{Clock: clock.New(clock.NewManual(time.Unix(0, 0)), nil), Mode: followerMode{}}
			r := New(env, 1, machine.NewMachine(machine.RoleMetadata, machine.NewTopology(machine.TopologyLimits{})))
			apply := func(cmd []byte) engine.Answer {
				r.mu.Lock()
				defer r.mu.Unlock()
				res, _ := r.m.Apply(1, cmd, nil)
				r.followDraftLocked(cmd)
				return res.Answer
			}
			send := func(verb machine.NoticeVerb, id uint64, piece []byte) {
				apply(machine.Notice{Verb: verb, ID: id, Piece: piece}.AppendTo(nil, 0))
			}
			send(machine.NoticeBegin, ours, nil)
			send(machine.NoticePiece, ours, cmd[:part])
			send(machine.NoticeBegin, c.id, nil)
			send(machine.NoticePiece, ours, c.rest)
			for done := false; !done; {
				send(machine.NoticeStep, ours, nil)
				require.EqualValues(t, ours, r.drafted.id)
				done = r.drafted.done
			}
			require.NotEqual(t, machine.AnswerError, apply(cmd).Code)
			require.Zero(t, r.m.Undrafted())
			require.Nil(t, r.drafted)
			r.goroutines.Wait()
		})
	}
}
