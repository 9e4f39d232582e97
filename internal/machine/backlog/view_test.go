package backlog

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: a snapshot needs no unpacked copy of a backlog. Method: the bytes that a walk allocates, over all three kinds of messages.

func TestAWalkDoesNotCopyTheRequeuedMessages(t *testing.T) {
	const messages = 10_000
	r := New(1)
	for seq := uint64(1); seq <= messages; seq++ {
		switch seq % 10 {
		case 0:
			r.Push(&Entry{Seq: seq})
		case 5:
			r.InsertGrouped(Entry{Seq: seq})
		default:
			r.Insert(Entry{Seq: seq})
		}
	}
	v := r.View()
	inOrder := uint64(0)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	v.Each(func(e Entry) bool {
		if e.Seq != inOrder+1 {
			return false
		}
		inOrder++
		return true
	})
	runtime.ReadMemStats(&after)
	require.EqualValues(t, messages, inOrder)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(messages*EntryBytes/4))
}
