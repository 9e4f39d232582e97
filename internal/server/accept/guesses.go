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
	ended    sync.Cond           // broadcast when the check of a new password ends
	guessers map[uint64]*guesser // by the hash of address and user, since a peer chooses the length of a name
}

// guesser has the hashes of the passwords that one address has sent for one user.
type guesser struct {
	right   uint64
	wrong   []uint64
	since   time.Duration // of wrong[0], by the monotonic clock
	running []uint64      // new passwords that are being checked
}

// NewGuesses returns a Guesses that knows no peer yet.
func NewGuesses() *Guesses {
	gs := &Guesses{clock: clock.New(nil, nil), seed: maphash.MakeSeed(), guessers: map[uint64]*guesser{}}
	gs.ended.L = &gs.mu
	return gs
}

// Try returns the result of check, whose error means a wrong password. If peer has used up its guesses for user, it returns
// ErrTooManyGuesses without calling check. peer is HOST:PORT.
//
// A check may be expensive, so a burst must not exceed the limit either. A new password waits while the checks that are running could use
// up the guesses.
func (gs *Guesses) Try(peer, user, password string, check func() error) error {
	who := maphash.Comparable(gs.seed, [2]string{networkOf(peer), user})
	guess := maphash.String(gs.seed, password)
	g := gs.begin(who, guess)
	if g == nil {
		return ErrTooManyGuesses
	}
	right := false
	defer func() { gs.end(g, guess, right) }() // also if check panics
	err := check()
	right = err == nil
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

// begin returns the guesser for end, or nil if it has used up its guesses.
func (gs *Guesses) begin(who, guess uint64) *guesser {
	now := time.Duration(gs.clock.Own())
	gs.mu.Lock()
	defer gs.mu.Unlock()
	g := gs.guessers[who]
	if g == nil {
		gs.makeRoomLocked()
		g = &guesser{}
		gs.guessers[who] = g
	}
	if now-g.since >= guessWindow {
		g.wrong = nil
	}
	for {
		switch {
		case guess == g.right, slices.Contains(g.wrong, guess), slices.Contains(g.running, guess):
			return g
		case len(g.wrong) >= maxGuesses:
			return nil
		case len(g.wrong)+len(g.running) < maxGuesses:
			g.running = append(g.running, guess)
			return g
		}
		gs.ended.Wait()
	}
}

func (gs *Guesses) end(g *guesser, guess uint64, right bool) {
	now := time.Duration(gs.clock.Own())
	gs.mu.Lock()
	defer gs.mu.Unlock()
	if i := slices.Index(g.running, guess); i >= 0 {
		g.running = slices.Delete(g.running, i, i+1)
		gs.ended.Broadcast()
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
