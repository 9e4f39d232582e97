package remote_test

// Goal: an attempt to connect that hangs does not cost a client its lease. Method: the server is killed and is back after half a lease. In
// between, its address fails in a way that never ends by itself.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote"
)

func TestAnAttemptThatHangsCostsNoLease(t *testing.T) {
	const helloHangs = time.Duration(0)
	for name, latency := range map[string]time.Duration{"dial": silent, "TLS": mute, "hello": helloHangs, "old address": silent} {
		t.Run(name, func(t *testing.T) {
			for _, phase := range []time.Duration{time.Millisecond, lease/10 - time.Millisecond} {
				inBubble(t, func(s *testServer) {
					s.start(bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry})
					var host atomic.Value
					host.Store("old")
					var server atomic.Pointer[testServer]
					server.Store(s)
					r := &routes{to: func(string) *testServer { return server.Load() }}
					lookup := func(context.Context, string) ([]string, error) { return []string{host.Load().(string)}, nil }
					jobs := startJobs(s.T, r.client(s.T, "jobs:1", lookup), "q", bourse.WorkOptions{})
					brokertest.Send(s, s.b, "q", "job")
					j := <-jobs
					brokertest.Elapse(phase)

					server.Store(hangsAfterTLS(s.T))
					r.latency.Store("old:1", latency)
					s.crash()
					brokertest.Elapse(lease / 2)
					s.start()
					server.Store(s)
					if name == "old address" {
						host.Store("new")
					} else {
						r.latency.Delete("old:1")
					}

					brokertest.Elapse(2 * lease)
					require.NoError(s, j.ctx.Err())
					j.end <- nil
					require.Equal(s, "ready 0, unacked 0, acked 1, failed 0", s.counts())
				})
			}
		})
	}
}

// hangsAfterTLS returns a server that answers no hello before the test ends.
func hangsAfterTLS(t *testing.T) *testServer {
	s := newTestServer(t)
	s.opts.Authorize = func(remote.Access) bool {
		<-t.Context().Done()
		return false
	}
	s.start()
	return s
}

// The first hello waits in the server until the client has given it up, and has resumed its session with a second one.
func TestALateHelloDoesNotEndTheSession(t *testing.T) {
	inBubble(t, func(s *testServer) {
		var stalls atomic.Bool
		s.opts.Authorize = func(remote.Access) bool {
			if stalls.Swap(false) {
				<-time.After(lease / 2)
			}
			return true
		}
		s.start(bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry})
		jobs := startJobs(s.T, s.client("c"), "q", bourse.WorkOptions{})
		brokertest.Send(s, s.b, "q", "job")
		j := <-jobs
		stalls.Store(true)
		s.cut(false)
		brokertest.Elapse(2 * lease)
		require.NoError(s, j.ctx.Err())
		require.Equal(s, 3, s.dials())
	})
}

// Each handshake takes longer than the client waits before it begins the next.
func TestASlowHandshakeIsNotGivenUp(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		r := &routes{to: func(string) *testServer { return s }}
		jobs := startJobs(s.T, r.client(s.T, "far:1", nil), "q", bourse.WorkOptions{})
		brokertest.Send(s, s.b, "q", "job")
		j := <-jobs
		r.latency.Store("far:1", 3*time.Second)
		s.cut(false)
		brokertest.Elapse(2 * lease)
		require.NoError(s, j.ctx.Err())
	})
}
