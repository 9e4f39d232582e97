package backend

// Goal: a client's transaction has the same IDs on every server that it is sent to, so that a resend reaches the same shards.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

func TestTheIDsOfAClientsTransaction(t *testing.T) {
	given := NewMessageID().String() // as when a delivered message is published again
	ms := []model.Message{{}, {ID: given}, {}}
	first := model.MessageID{Instance: 1, Number: 2, Stamp: &model.Stamp{Sender: 3, Seq: 5, Floor: 4}}

	// A server of a4fbc666 stores the IDs of sent.
	sent := WithGeneratedIDs(ms, first)
	require.Equal(t, []model.Message{{}, {ID: given}, {}}, ms, "the caller's messages")
	want := []string{"e92b80d2ee5ab0f63d286728dc984945", given, "8e593fdee7021d9c6f6f5c9766fcc2be"}
	require.Equal(t, want, []string{sent[0].ID, sent[1].ID, sent[2].ID})
	got, ids := SplitGeneratedIDs(sent, first)
	require.Equal(t, ms, got, "only the given ID counts as given")
	require.Equal(t, []string{sent[0].ID, sent[2].ID}, []string{ids[0].String(), ids[2].String()})
	for i, id := range ids {
		require.Equal(t, model.Stamp{Sender: 3, Seq: 5 + uint64(i), Floor: 4}, *id.Stamp)
	}

	// A client of a4fbc666 sends ms.
	got, ids = SplitGeneratedIDs(ms, first)
	require.Equal(t, ms, got)
	require.Equal(t, model.MessageID{Instance: 1, Number: 4, Stamp: &model.Stamp{Sender: 3, Seq: 7, Floor: 4}}, ids[2])
}
