package peers

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestUpdateWakesReadersAndTouchDoesNot(t *testing.T) {
	var table Table
	changed := table.Changed()
	table.Update(2, func(v *View) { v.Contact = Up })
	table.Update(3, func(v *View) { v.Contact = Silent })
	require.True(t, isClosed(changed))

	changed = table.Changed()
	table.Touch(2)
	table.Touch(3)
	require.False(t, isClosed(changed))
	require.NotZero(t, table.View(2).Heard)
	require.Zero(t, table.View(3).Heard, "a member that is not up")

	table.Notify()
	require.True(t, isClosed(changed))
	table.Forget(2)
	require.Equal(t, View{Node: 2}, table.View(2))
}

func TestHelloCountsOnlyWhileMessagesFlow(t *testing.T) {
	h := new(Hello)
	require.Same(t, h, View{Contact: Up, Hello: h}.AcceptedHello())
	require.Nil(t, View{Contact: Silent, Hello: h}.AcceptedHello())
	held := View{Contact: Up, Hello: h, Refusal: Refuse(Held, "not yet")}
	require.Nil(t, held.AcceptedHello())
	require.False(t, held.Exchanges())
	require.True(t, held.IsHeld())
}
