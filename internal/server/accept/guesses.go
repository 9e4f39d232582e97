package accept

import (
	"errors"
	"hash/maphash"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

const (
	maxGuesses  = 10 // different wrong passwords of one guesser in a guessWindow
	guessWindow = time.Minute
	maxGuessers = 10_000
)

// ErrTooManyGuesses refuses a login whose password was not checked.
var ErrTooManyGuesses = errors.New("too many wrong passwords for this user from this address; try again in a minute")

// Guesses limits how fast one address can try passwords for one user. It is safe for concurrent use.
//
// Many clients can share an address, as behind a proxy, and one with an outdated password must not lock the others out. So a wrong password
// counts once, however often it is repeated, and the password that last succeeded is always checked.
type Guesses struct {
	clock *clock.Keeper // fixed, like seed
	seed  maphash.Seed

	mu       sync.Mutex          // guards guessers; leaf lock
	guessers map[uint64]*guesser // by the hash of address and user, since a peer chooses the length of a name
}

// guesser has the hashes of the passwords that one address has sent for one user.
type guesser struct {
	right uint64
	wrong []uint64
	since time.Duration // of wrong[0], by the monotonic clock
}

// NewGuesses returns a Guesses that knows no peer yet.
func NewGuesses() *Guesses {
	return &Guesses{clock: clock.New(nil, nil), seed: maphash.MakeSeed(), guessers: map[uint64]*guesser{}}
}

// Try returns the result of check, whose error means a wrong password. If peer has used up its guesses for user, it returns
// ErrTooManyGuesses without calling check. peer is HOST:PORT. Checks that are running do not count yet.
func (gs *Guesses) Try(peer, user, password string, check func() error) error {
	who := maphash.Comparable(gs.seed, [2]string{networkOf(peer), user})
	guess := maphash.String(gs.seed, password)
	if !gs.allows(who, guess) {
		return ErrTooManyGuesses
	}
	err := check()
	gs.record(who, guess, err == nil)
	return err
}

// networkOf returns what a peer cannot easily change: its IPv4 address, or its IPv6 network. Peers without an IP address count as one.
func networkOf(peer string) string {
	address, err := netip.ParseAddrPort(peer)
	if err != nil {
		return ""
	}
	ip := address.Addr().Unmap()
	return netip.PrefixFrom(ip, min(ip.BitLen(), 64)).Masked().String()
}

func (gs *Guesses) allows(who, guess uint64) bool {
	now := time.Duration(gs.clock.Own())
	gs.mu.Lock()
	defer gs.mu.Unlock()
	g := gs.guessers[who]
	if g == nil {
		return true
	}
	if now-g.since >= guessWindow {
		g.wrong = nil
	}
	return len(g.wrong) < maxGuesses || guess == g.right || slices.Contains(g.wrong, guess)
}

func (gs *Guesses) record(who, guess uint64, right bool) {
	now := time.Duration(gs.clock.Own())
	gs.mu.Lock()
	defer gs.mu.Unlock()
	g := gs.guessers[who]
	if g == nil {
		gs.makeRoomLocked()
		g = &guesser{}
		gs.guessers[who] = g
	}
	switch {
	case right:
		g.right = guess
	case len(g.wrong) == 0:
		g.wrong = []uint64{guess}
		g.since = now
	case len(g.wrong) < maxGuesses && !slices.Contains(g.wrong, guess):
		g.wrong = append(g.wrong, guess)
	}
}

// makeRoomLocked forgets a random guesser if the table is full, so that a peer cannot choose which.
func (gs *Guesses) makeRoomLocked() {
	if len(gs.guessers) < maxGuessers {
		return
	}
	for who := range gs.guessers {
		delete(gs.guessers, who)
		return
	}
}
