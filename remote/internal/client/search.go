package client

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

const (
	// stagger is how long a server may take to answer before the next one is dialled too. RFC 8305 recommends this value.
	stagger = 250 * time.Millisecond
	// redialInterval is how often the servers that could not be reached are dialled again, while a silent one prolongs the search.
	redialInterval = 500 * time.Millisecond
	// fallbackTimeout bounds the search for a better server, from when one is known that would do.
	fallbackTimeout = time.Second
)

// search finds the first of several servers that accepts a hello. It dials them side by side, each a stagger after the one before, or as
// soon as that has failed. Dialling includes TLS, so only a live server gets through it.
//
// A hello begins, resumes or replaces a session, so hellos do not race: the goroutine of run sends one at a time. A server that loses the
// race sees only a connection that is closed.
//
// While a lease is running out, a dial that hangs gets a second one beside it, and a hello that hangs is given up; see Client.hangTimeout.
type search struct {
	c         *Client
	targets   []Target              // in the order of preference
	hello     func() protocol.Hello // called for each hello, since a session may end during the search
	headStart time.Duration         // replaces stagger for the first target, unless it is 0
	hurry     bool                  // a refusal ends the search after fallbackTimeout, because the caller can try another token

	tries   []try
	dialled chan dialled // unbuffered; a dial sends its result, unless the search has ended
}

// try is the state of one target in a search.
type try struct {
	dials   int   // how many are under way
	reached bool  // the server has answered the hello
	err     error // nil until an attempt has ended
}

type dialled struct {
	index int
	conn  net.Conn
	err   error
	took  time.Duration
}

// run returns the connection to the winner, or nil once each target has failed.
func (s *search) run(ctx context.Context) *connection {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.tries = make([]try, len(s.targets))
	s.dialled = make(chan dialled)
	var next, deadline <-chan time.Time
	overdue := s.c.overdue()
	started, startNext := 0, true
	for slices.ContainsFunc(s.tries, func(t try) bool { return t.err == nil }) {
		if startNext && started < len(s.targets) {
			s.dial(ctx, started)
			next = time.After(s.delayAfter(started))
			started++
		} else if startNext {
			s.redial(ctx)
			next = time.After(jittered(redialInterval))
		}
		if deadline == nil && s.hasFallback(started == len(s.targets)) {
			deadline = time.After(fallbackTimeout)
		}
		select {
		case <-next:
			startNext = true
		case <-overdue:
			s.overlap(ctx)
			overdue = s.c.overdue()
			startNext = started < len(s.targets)
		case d := <-s.dialled:
			if conn := s.greet(ctx, d); conn != nil {
				return conn
			}
			startNext = started < len(s.targets)
		case <-deadline:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

func (s *search) delayAfter(index int) time.Duration {
	if index == 0 && s.headStart > 0 {
		return s.headStart
	}
	return stagger
}

func (s *search) dial(ctx context.Context, index int) {
	s.tries[index].dials++
	target, began := s.targets[index], time.Now()
	go func() { // ends with the search, or after it if Options.Dialer ignores its context; nothing waits for it
		conn, err := dialTarget(ctx, target)
		select {
		case s.dialled <- dialled{index, conn, err, time.Since(began)}:
		case <-ctx.Done():
			if err == nil {
				closeConn(conn)
			}
		}
	}()
}

// redial dials the targets that were down. Otherwise a server that restarts would wait for the timeout of a silent one.
func (s *search) redial(ctx context.Context) {
	for i, t := range s.tries {
		if t.dials == 0 && !t.reached && !isRefusal(t.err) {
			s.dial(ctx, i)
		}
	}
}

// overlap dials again the targets whose dials hang, and adds the addresses that are new. The earlier dials go on, since they may only be
// slow.
func (s *search) overlap(ctx context.Context) {
	for i, t := range s.tries {
		if t.dials > 0 && !t.reached {
			s.dial(ctx, i)
		}
	}
	targets, _ := s.c.Targets(ctx) // after an error the known ones remain
	for _, t := range shuffled(targets) {
		if !slices.ContainsFunc(s.targets, func(known Target) bool { return known.Name == t.Name }) {
			s.targets = append(s.targets, t)
			s.tries = append(s.tries, try{})
		}
	}
}

// greet sends the hello on a dialled connection. It returns nil if the dial or the handshake has failed.
func (s *search) greet(ctx context.Context, d dialled) (conn *connection) {
	t := &s.tries[d.index]
	t.dials--
	if d.err != nil {
		if !t.reached { // an answer says more than the failure of an overlapping dial
			t.err = d.err
		}
		return nil
	}
	if wait, ok := s.c.hangTimeout(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, wait+min(d.took, 2*wait)) // a slow link needs more, but the dial may also have hung
		defer cancel()
	}
	token := s.c.Tokens.InUse()
	conn, t.reached, t.err = s.c.greet(ctx, d.conn, s.targets[d.index], s.hello())
	if conn != nil {
		s.c.Tokens.accepted(token, conn.welcome.Token)
	}
	return conn
}

// hasFallback reports whether the caller has an alternative to waiting for the remaining targets. A server that is not ready counts only
// when all have been dialled.
func (s *search) hasFallback(allStarted bool) bool {
	return slices.ContainsFunc(s.tries, func(t try) bool {
		if isRefusal(t.err) {
			return s.hurry
		}
		return errors.Is(t.err, errElsewhere) || t.reached && allStarted
	})
}

// fallbacks returns the servers that might accept a hello without conditions. Those that are ready come first.
func (s *search) fallbacks() (all []Target) {
	for i, t := range s.tries {
		if errors.Is(t.err, errElsewhere) {
			all = slices.Insert(all, 0, s.targets[i])
		} else if t.reached && !isRefusal(t.err) {
			all = append(all, s.targets[i])
		}
	}
	return all
}

// failure returns the errors of all targets as one. It has the type refused if every server has refused the client.
func (s *search) failure() error {
	errs := make([]error, len(s.tries))
	for i, t := range s.tries {
		errs[i] = t.err
		if t.err == nil {
			errs[i] = errtext.Errorf("%s: no answer yet", s.targets[i].Name)
		}
	}
	err := errs[0]
	if len(errs) > 1 {
		err = errors.Join(errs...)
		err = errtext.Wrap(strings.ReplaceAll(err.Error(), "\n", "; "), err)
	}
	if slices.ContainsFunc(errs, func(err error) bool { return !isRefusal(err) }) {
		return err
	}
	return refused{err}
}

func isRefusal(err error) bool {
	return errors.Is(err, protocol.ErrDenied) || errors.Is(err, protocol.ErrUnsupported)
}
