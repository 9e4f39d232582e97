package accept

// Goal: a peer cannot try many passwords, and locks out no client that has the right one. Method: logins on the clock of a bubble.

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestGuesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs, valid, errWrong := NewGuesses(), "right", errors.New("wrong")
		try := func(peer, user, password string) error {
			return gs.Try(peer, user, password, func() error {
				if password != valid {
					return errWrong
				}
				return nil
			})
		}
		useUp := func(peer, user string) {
			for i := range maxGuesses {
				require.ErrorIs(t, try(peer, user, fmt.Sprint(i)), errWrong)
			}
		}

		for range 3 * maxGuesses {
			require.ErrorIs(t, try("192.0.2.1:1", "worker", "outdated"), errWrong)
		}
		require.NoError(t, try("192.0.2.1:1", "worker", valid), "a repeated password counts once")

		useUp("192.0.2.1:1", "ann")
		require.ErrorIs(t, try("[::ffff:192.0.2.1]:2", "ann", valid), ErrTooManyGuesses)
		require.NoError(t, try("192.0.2.2:1", "ann", valid))
		require.NoError(t, try("192.0.2.1:1", "bob", valid))
		useUp("192.0.2.1:1", "bob")
		require.NoError(t, try("192.0.2.1:1", "bob", valid), "it has succeeded before")
		useUp("[2001:db8::1]:1", "ann")
		require.ErrorIs(t, try("[2001:db8::2]:1", "ann", valid), ErrTooManyGuesses)

		time.Sleep(guessWindow - 1)
		require.ErrorIs(t, try("192.0.2.1:1", "ann", valid), ErrTooManyGuesses)
		time.Sleep(time.Nanosecond)
		require.NoError(t, try("192.0.2.1:1", "ann", valid))
		useUp("192.0.2.1:1", "ann")
		require.ErrorIs(t, try("192.0.2.1:1", "ann", "another"), ErrTooManyGuesses)
		valid = "0"
		require.NoError(t, try("192.0.2.1:1", "ann", valid), "a client got its new password before the server")

		for i := range maxGuessers {
			require.ErrorIs(t, try("192.0.2.3:1", fmt.Sprint(i), "wrong"), errWrong)
		}
		require.Len(t, gs.guessers, maxGuessers)
	})
}

func TestABurstOfGuessesKeepsTheLimit(t *testing.T) {
	for result, want := range map[error]int32{errors.New("wrong"): maxGuesses, nil: 3 * maxGuesses} {
		synctest.Test(t, func(t *testing.T) {
			gs := NewGuesses()
			var checks atomic.Int32
			var burst sync.WaitGroup
			for i := range 3 * maxGuesses {
				burst.Go(func() { // awaited below
					_ = gs.Try("192.0.2.1:1", "ann", fmt.Sprint(i), func() error {
						checks.Add(1)
						time.Sleep(time.Second)
						return result
					})
				})
			}
			burst.Wait()
			require.Equal(t, want, checks.Load(), "right passwords, such as tokens, only wait")
		})
	}
}
