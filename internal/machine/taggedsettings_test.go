package machine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/tagged"
)

func TestATaggedSettingMakesTheSnapshotOfAQueueNewer(t *testing.T) {
	var snapshot []byte
	t.Run("a newer release writes", func(t *testing.T) {
		tagged.Concurrency(t)
		m := NewQueueMachine(model.QueueDef{ID: 2, Settings: model.Settings{Name: "q", Concurrency: 3}.WithDefaults()}, 1)
		require.Less(t, m.rules, RulesTaggedState)
		require.Equal(t, taggedLayout, m.layout())
		snapshot = m.AppendTo(nil)
		back, err := DecodeMachine(snapshot, func(logapi.Ref) {})
		require.NoError(t, err)
		require.Equal(t, snapshot, back.AppendTo(nil))
	})
	_, err := DecodeMachine(snapshot, func(logapi.Ref) {})
	require.ErrorIs(t, err, engine.ErrForeignDir)
}
