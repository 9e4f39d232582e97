package machine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: after a revival no message and no active consumer gets a number that the lost end of the log has given out. Method: two equal
// machines, of which one applies the lost commands, and the other the revival.
func TestRevivalIssuesNoNumberAgain(t *testing.T) {
	lost, revived := succession(t), succession(t)
	lost.enqueue(0)
	lost.enqueue(0)
	lost.apply(Detach{Queue: lost.q.Def.ID, Consumer: lost.consumer(2)}.AppendTo(nil, lost.now))
	lostEpoch := uint32(lost.effects(EffectActive)[0].Seq)

	revived.apply(AppendRevival(nil))
	revived.m.Check()
	require.Empty(t, revived.q.consumers.All())
	revived.reload()
	require.Greater(t, revived.q.NextSeq, lost.q.NextSeq)
	revived.attach(5, 1)
	require.Greater(t, uint32(revived.effects(EffectActive)[0].Seq), lostEpoch)
	require.Len(t, revived.effects(EffectDeliver), 1)
	revived.m.Check()
}
