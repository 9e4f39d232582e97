package remote_test

// Goal: a token opens nothing after its expiry, and a client with Options.NewToken never notices an expiry or a rotation, whatever that
// function does in between.

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// tokenFor returns a token of the client "c" that is valid for d.
func tokenFor(secret string, d time.Duration) string {
	token, _ := remote.NewExpiringToken(secret, "c", time.Now().Add(d))
	return token
}

func (s *testServer) clientWith(opts remote.Options) *bourse.Broker {
	opts.Dialer = s.Dial
	c, err := remote.Dial(ctx, "site:1", opts)
	require.NoError(s, err)
	s.Cleanup(func() { require.NoError(s, c.Close()) })
	return c
}

// runJob returns a job that a handler of c is running.
func (s *testServer) runJob(c *bourse.Broker) running {
	started, _, _ := holdJobs(s.T, c, "q")
	brokertest.Send(s, s.b, "q", "job")
	return <-started
}

func TestTheExpiryCannotBeChanged(t *testing.T) {
	_, err := remote.NewExpiringToken(remotetest.Secret, "c", time.Time{})
	require.ErrorIs(t, err, bourse.ErrInvalid)
	inBubble(t, func(s *testServer) {
		s.start()
		token := tokenFor(remotetest.Secret, time.Hour)
		const golden = "bourse1_y1c4zoq6VqOKYaPC9GrGT7__FyOd73pWxu5P31cJF_qNSVl6FfEfh5vwfjOcvzdbbm7guNaGGXYYpr21mrAxa2MAOTQ2Njg4NDAwlNc4kw"
		require.Equal(s, golden, token, "tokens that are in use must stay valid")
		require.NoError(s, s.tryDial(remote.Options{Token: token}))
		raw, err := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(token, "bourse1_"))
		require.NoError(s, err)
		for _, expiry := range []string{"\x00999999999", "\x00", ""} {
			edited := bytes.Replace(raw[:len(raw)-crc32.Size], []byte("\x00946688400"), []byte(expiry), 1)
			edited = binary.LittleEndian.AppendUint32(edited, crc32.ChecksumIEEE(edited))
			opts := remote.Options{Token: "bourse1_" + base64.RawURLEncoding.EncodeToString(edited)}
			require.ErrorIs(s, s.tryDial(opts), remote.ErrDenied)
		}
	})
}

func TestASessionEndsWithItsToken(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.opts.Authorize = func(a remote.Access) bool { return a.Client == "c" }
		s.start(bourse.Queue{Name: "q"})
		token := tokenFor(remotetest.Secret, 62*time.Second)
		c := s.clientWith(remote.Options{Token: token})
		job := s.runJob(c)
		require.WithinDuration(s, time.Now().Add(62*time.Second), inspect.Stats(t, c).Clients[0].TokenExpires, 0)
		brokertest.Elapse(62*time.Second - time.Millisecond)
		require.NoError(s, job.ctx.Err())
		brokertest.Elapse(time.Second)
		const why = `the token of client "c" expired at 2000-01-01T00:01:02Z`
		require.ErrorContains(s, context.Cause(job.ctx), why)
		require.Empty(s, inspect.Stats(t, s.b).Clients)
		require.Contains(s, c.Health().WhyNotReady, why)
		for _, err := range []error{c.Publish(ctx, message("q", 0)), s.tryDial(remote.Options{Token: token})} {
			require.ErrorIs(s, err, remote.ErrDenied)
			require.ErrorContains(s, err, why)
		}
		q := s.stats("q")
		require.Equal(s, []int{1, 0}, []int{q.Ready, int(q.Failed)})
	})
}

func TestATokenIsRenewedInItsSession(t *testing.T) {
	hang := func(ctx context.Context) (string, error) {
		<-ctx.Done()
		return "", ctx.Err()
	}
	for name, misbehave := range map[string]func(context.Context) (string, error){
		"fails":               func(context.Context) (string, error) { return "", errors.New("the vault is sealed") },
		"panics":              func(context.Context) (string, error) { panic("in NewToken") },
		"exits":               func(context.Context) (string, error) { runtime.Goexit(); return "", nil },
		"blocks":              hang,
		"ignores its context": func(context.Context) (string, error) { <-time.After(10 * time.Minute); return "", nil },
		"returns garbage":     func(context.Context) (string, error) { return "garbage", nil },
		"has another name":    func(context.Context) (string, error) { return remote.NewToken(remotetest.Secret, "admin") },
		"has another secret":  func(context.Context) (string, error) { return tokenFor(otherSecret, time.Hour), nil },
		"has an expired one":  func(context.Context) (string, error) { return tokenFor(remotetest.Secret, -time.Hour), nil },
	} {
		inBubble(t, func(s *testServer) {
			s.opts.Lease = time.Minute
			s.start(bourse.Queue{Name: "q"})
			var calls atomic.Int64
			c := s.clientWith(remote.Options{NewToken: func(ctx context.Context) (string, error) {
				if calls.Add(1) == 2 {
					return misbehave(ctx)
				}
				return tokenFor(remotetest.Secret, 4*time.Minute), nil
			}})
			job := s.runJob(c)
			brokertest.Elapse(15 * time.Minute)
			require.NoError(s, job.ctx.Err(), name)
			require.Equal(s, 1, s.dials(), name)
			require.InDelta(s, 8, calls.Load(), 1, name)
		})
	}
}

// breakingConn breaks at the next read after breaks is set, and loses what it has read.
type breakingConn struct {
	net.Conn
	breaks *atomic.Bool
}

func (c breakingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.breaks.Swap(false) {
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	return n, err
}

// The client resumes its session with the old token, and only then learns that the server had accepted the new one.
func TestARenewalOutlastsTheLossOfItsAnswer(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		var breaks, renews atomic.Bool
		c, err := remote.Dial(ctx, "site:1", remote.Options{
			Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := s.Dial(ctx, network, address)
				return breakingConn{conn, &breaks}, err
			},
			NewToken: func(context.Context) (string, error) {
				if !renews.Swap(true) {
					return tokenFor(remotetest.Secret, 61*time.Second), nil
				}
				breaks.Store(true)
				return tokenFor(remotetest.Secret, time.Hour), nil
			},
		})
		require.NoError(s, err)
		s.Cleanup(func() { require.NoError(s, c.Close()) })
		job := s.runJob(c)
		brokertest.Elapse(2 * time.Minute)
		require.NoError(s, context.Cause(job.ctx))
		require.Equal(s, 2, s.dials())
	})
}

func TestARefusedClientGetsANewToken(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		var sealed, slow atomic.Bool
		var calls atomic.Int64
		opts := remote.Options{Token: tokenFor(otherSecret, time.Hour), NewToken: func(ctx context.Context) (string, error) {
			calls.Add(1)
			if sealed.Load() {
				return "", errors.New("the vault is sealed")
			} else if slow.Load() {
				_ = brokertest.Takes(ctx, 3*time.Second)
			}
			return tokenFor(remotetest.Secret, time.Minute), nil
		}}
		c := s.clientWith(opts)
		require.True(s, c.Health().Ready)

		sealed.Store(true)
		require.ErrorIs(s, s.tryDial(opts), remote.ErrDenied)
		require.ErrorContains(s, s.tryDial(remote.Options{NewToken: opts.NewToken}), "the vault is sealed")
		brokertest.Elapse(90 * time.Second)
		calls.Store(0)
		brokertest.Elapse(16 * time.Second)
		require.LessOrEqual(s, calls.Load(), int64(2))
		err := c.Declare(ctx)
		require.ErrorIs(s, err, remote.ErrDenied)
		require.Regexp(s, "expired at .*the vault is sealed", err.Error())
		sealed.Store(false)
		brokertest.Elapse(10 * time.Second)
		require.NoError(s, c.Declare(ctx))

		slow.Store(true)
		require.NoError(s, s.clientWith(opts).Declare(ctx), "calls wait for a token that is on its way")
	})
}

// Authorize stands in for a server that refuses the old token while it still has the session.
func TestARefusalLeavesTimeForANewToken(t *testing.T) {
	inBubble(t, func(s *testServer) {
		var refuses atomic.Bool
		s.opts.Authorize = func(remote.Access) bool { return !refuses.Load() }
		s.start(bourse.Queue{Name: "q"})
		job := s.runJob(s.clientWith(remote.Options{NewToken: func(context.Context) (string, error) {
			return remote.NewToken(remotetest.Secret, "c")
		}}))
		refuses.Store(true)
		s.cut(false)
		brokertest.Elapse(2 * time.Second)
		refuses.Store(false)
		brokertest.Elapse(time.Minute)
		require.NoError(s, job.ctx.Err())
	})
}

func TestARotationFinishesByItself(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.opts.Secret = otherSecret
		s.opts.PreviousSecret = remotetest.Secret
		s.start(bourse.Queue{Name: "q"})
		var secret atomic.Value
		secret.Store(remotetest.Secret)
		c := s.clientWith(remote.Options{NewToken: func(context.Context) (string, error) {
			return remote.NewToken(secret.Load().(string), "c")
		}})
		job := s.runJob(c)
		brokertest.Elapse(2 * time.Minute)
		require.True(s, inspect.Stats(t, c).Clients[0].PreviousSecret)
		secret.Store(otherSecret)
		brokertest.Elapse(time.Minute)
		require.False(s, inspect.Stats(t, c).Clients[0].PreviousSecret)
		s.cut(false)
		require.False(s, inspect.Stats(t, c).Clients[0].PreviousSecret, "the next connection uses the new token")
		require.NoError(s, job.ctx.Err())
	})
}
