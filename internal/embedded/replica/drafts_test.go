package replica

// Goal: a replica follows the events of a draft correctly. Method: events are applied by hand; if the draft is right, the command
// does no work itself.

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// A proposer can restart its draft, and the begin of another proposer leaves that draft alone. The replica gets a chunk of a command, a
// second begin and the rest.
func TestSecondBeginOfADraft(t *testing.T) {
	ds := []model.Declaration{route.Exchange{Name: "x", Kind: route.Topic}, model.Settings{Name: "q"}}
	for i := range 1100 {
		ds = append(ds, route.Binding{Exchange: "x", Queue: "q", Key: fmt.Sprint("a.", i)})
	}
	cmd := machine.AppendDeclare(nil, 0, 0, topology.Limits{}, ds)
	const ours, other, part = 1, 2, 100
	for name, c := range map[string]struct {
		id   uint64
		rest []byte
	}{
		"the same proposer": {ours, cmd},
		"another proposer":  {other, cmd[part:]},
	} {
		t.Run(name, func(t *testing.T) {
			env := &Env{Mode: followerMode{}}
			env.Clock = clock.New(clock.NewManual(time.Unix(0, 0)), nil)
			m := machine.NewMachine(machine.RoleMetadata, topology.New(topology.Limits{}))
			r := New(env, MetadataNumber, func() *machine.Machine { return m })
			apply := func(cmd []byte) logapi.Answer {
				r.State.Lock()
				defer r.State.Unlock()
				res, _ := m.Apply(1, cmd, nil)
				r.Drafts.followLocked(cmd)
				return res.Answer
			}
			send := func(verb machine.DraftVerb, id uint64, chunk []byte) {
				apply(machine.DraftEvent{Verb: verb, ID: id, Chunk: chunk}.AppendTo(nil, 0))
			}
			send(machine.DraftBegin, ours, nil)
			send(machine.DraftChunk, ours, cmd[:part])
			send(machine.DraftBegin, c.id, nil)
			send(machine.DraftChunk, ours, c.rest)
			for done := false; !done; {
				send(machine.DraftStep, ours, nil)
				require.EqualValues(t, ours, r.Drafts.current.id)
				done = r.Drafts.current.done
			}
			require.NotEqual(t, machine.AnswerError, apply(cmd).Code)
			require.Zero(t, m.Undrafted())
			require.Nil(t, r.Drafts.current)
			r.State.WaitForGoroutines()
		})
	}
}
