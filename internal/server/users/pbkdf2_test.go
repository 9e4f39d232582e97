package users

// Goal: a PBKDF2 hash costs one derivation for each password at most, and none once the right one is known. Method: a cheap function that
// counts takes the place of the derivation. Package deploymenttest logs in with a real hash.

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestEachPasswordIsDerivedOnce(t *testing.T) {
	var count atomic.Int32
	k := newDerivedKey(nil, nil)
	k.derives = func(password string) bool {
		count.Add(1)
		return password == "right"
	}
	all := List{"ann": {Password: Password{Algorithm: PBKDF2, derived: k}}}
	burst := func(name, password string, admitted bool, derivations int) {
		t.Helper()
		var logins sync.WaitGroup
		for range 20 {
			logins.Go(func() { assert.Equal(t, admitted, all.Login(t.Context(), name, password) != nil) }) // awaited below
		}
		logins.Wait()
		require.EqualValues(t, derivations, count.Swap(0))
	}
	burst("ann", "", false, 0)
	burst("stranger", "right", false, 0)
	burst("ann", "wrong", false, 1)
	burst("ann", "other", false, 1)
	burst("ann", "wrong", false, 0)
	for i := range 2 * maxWrongPasswords {
		all.Login(t.Context(), "ann", fmt.Sprint(i))
	}
	require.Len(t, k.wrong, maxWrongPasswords)
	count.Store(0)
	burst("ann", "right", true, 1)
	burst("ann", "right", true, 0)
	burst("ann", "new", false, 0)
}

func TestDerivationsWaitForACPU(t *testing.T) {
	known, unknown := newDerivedKey(nil, nil), newDerivedKey(nil, nil)
	known.derives = func(string) bool { return true }
	unknown.derives = known.derives
	require.True(t, known.matches(t.Context(), "right"))
	for range cap(derivations) {
		derivations <- struct{}{}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 {
		assert.False(t, unknown.matches(ended, "right"))
	}
	assert.True(t, known.matches(t.Context(), "right"), "a known password does not wait")
	for range cap(derivations) {
		<-derivations
	}
	require.True(t, unknown.matches(t.Context(), "right"), "a check that has ended early is no result")
}
