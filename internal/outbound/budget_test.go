package outbound

// Goal: a budget bounds what is in memory, and no holder can keep the others waiting. Method: a synctest bubble, whose time is exact.

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func inBubble(t *testing.T, f func(t *testing.T, b *Budget)) {
	synctest.Test(t, func(t *testing.T) {
		var b Budget
		b.Init(Large)
		f(t, &b)
	})
}

func filled(c byte) []byte { return bytes.Repeat([]byte{c}, Large) }

func TestABodyIsDroppedOnlyForOthersAndAfterItsTimeSlice(t *testing.T) {
	inBubble(t, func(t *testing.T, b *Budget) {
		reloads := 0
		body := b.Keep(filled('a'), func() ([]byte, error) {
			reloads++
			return filled('a'), nil
		})
		start := time.Now()
		room, err := b.Reserve(t.Context(), 100*Large)
		require.NoError(t, err, "a message may be larger than the limit")
		require.Equal(t, timeSlice(Large), time.Since(start))
		room.Release()
		for range 2 {
			got, err := io.ReadAll(io.NewSectionReader(body, 0, Large))
			require.NoError(t, err)
			require.Equal(t, filled('a'), got)
			<-time.After(time.Hour)
		}
		require.Equal(t, 1, reloads)
		body.Release()
		body.Release()
		require.Zero(t, b.used)
	})
}

func TestABodyThatCannotBeReadAgainIsGone(t *testing.T) {
	for _, reload := range []Reload{
		func() ([]byte, error) { return nil, errors.New("freed") },
		func() ([]byte, error) { return []byte("another"), nil },
	} {
		inBubble(t, func(t *testing.T, b *Budget) {
			body := b.Keep(filled('a'), reload)
			room, _ := b.Reserve(t.Context(), Large)
			room.Release()
			_, err := body.ReadAt(make([]byte, 1), 0)
			require.ErrorIs(t, err, ErrGone)
			require.Zero(t, b.used)
		})
	}
}

func TestReservationsExpire(t *testing.T) {
	inBubble(t, func(t *testing.T, b *Budget) {
		start := time.Now()
		require.NotNil(t, b.TryReserve(Large), "for a read that hangs")
		require.Nil(t, b.TryReserve(Large))
		late := b.Request(Large, func() {})
		room, err := b.Reserve(t.Context(), Large)
		require.NoError(t, err)
		require.Equal(t, readTime(Large)+claimTime, time.Since(start))
		require.False(t, late.Claim())
		room.Release()
		require.True(t, late.Claim(), "it is in line again")

		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err = b.Reserve(short, Large)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		late.Release()
		require.Zero(t, b.used)
	})
}

func TestFirstReadsAndRereadsTakeTurns(t *testing.T) {
	inBubble(t, func(t *testing.T, b *Budget) {
		first := b.TryReserve(Large)
		order := make(chan int, 6)
		for _, line := range []int{firstRead, firstRead, firstRead, reread, reread, reread} {
			go func() { // ends with its turn
				room, _ := b.reserve(t.Context(), Large, line)
				order <- line
				room.Release()
			}()
		}
		synctest.Wait()
		first.Release()
		for range 3 {
			require.NotEqual(t, <-order, <-order)
		}
	})
}

func TestAnAccountThatHoldsRoomDoesNotWait(t *testing.T) {
	inBubble(t, func(t *testing.T, b *Budget) {
		var a Account
		require.NoError(t, a.Reserve(t.Context(), b, Large))
		require.NoError(t, a.Reserve(t.Context(), b, Large-1))
		require.ErrorIs(t, a.Reserve(t.Context(), b, Large), ErrFull)
		a.Release()
		require.Zero(t, b.used)
	})
}

func TestSplitKeepsTheBytes(t *testing.T) {
	inBubble(t, func(t *testing.T, b *Budget) {
		var a Account
		bodies := [][]byte{filled('a'), filled('b'), filled('a'), filled('c')}
		for _, body := range bodies {
			a.Note(b, body, nil)
		}
		a.Arrange([][]byte{bodies[2], []byte("small"), bodies[1], bodies[0]})
		encoded := bytes.Join([][]byte{[]byte("<a"), bodies[2], []byte("small"), bodies[1], bodies[0], []byte(">")}, nil)
		joined, parts := a.Split(encoded)
		require.Len(t, parts, 3)
		for _, p := range parts {
			body, err := io.ReadAll(io.NewSectionReader(p.Body, 0, Large))
			require.NoError(t, err)
			joined = append(append(joined, body...), p.After...)
		}
		require.True(t, bytes.Equal(encoded, joined))
	})
}
