package amqp

// Goal: peers without a login can neither keep clients out nor fill the log. Method: pipes in a synctest bubble.

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestIdleSocketsDoNotDelayLogins(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *testServer, l *pipes) {
		start := time.Now()
		for i := range 300 {
			p := newPeer(t, l.dial())
			switch i % 3 {
			case 1:
				p.write([]byte(frame.Protocol))
			case 2: // it does not answer the refusal
				p.logIn(hello{response: "\x00ann\x00wrong"})
			}
		}
		newPeer(t, l.dial()).open(hello{})
		require.Zero(t, time.Since(start))
	})
}

func TestWrongPasswordsAreLimited(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, nil, func(t *testing.T, b *bourse.Broker) {
		l := newPipes()
		serveOn(t, b, Options{AllowPlaintext: true}, l)
		logIn := func(password string) frame.ID {
			return newPeer(t, l.dial()).logIn(hello{response: "\x00ann\x00" + password}).ID
		}
		for i := range 10 {
			require.Equal(t, frame.ConnectionClose, logIn(fmt.Sprint(i)))
		}
		require.Equal(t, frame.ConnectionClose, logIn("secret"))
		brokertest.Elapse(time.Minute)
		require.Equal(t, frame.ConnectionOpenOk, logIn("secret"))
	})
}

func TestRefusedLoginsLogLittle(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, nil, func(t *testing.T, b *bourse.Broker) {
		var log bytes.Buffer
		l := newPipes()
		serveOn(t, b, Options{
			AllowPlaintext: true, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			Login: func(_ context.Context, c Credentials) (Access, error) {
				return Access{}, fmt.Errorf("no user %s", c.User)
			},
		}, l)
		long := "\x00" + strings.Repeat("\x01", 7500) + "\x00wrong"
		for i := range 200 {
			p := newPeer(t, l.dial())
			if i%2 == 0 {
				p.logIn(hello{response: long})
			} else { // a client without capabilities
				p.write([]byte(frame.Protocol))
				p.expect(frame.ConnectionStart)
				p.send(method{ID: frame.ConnectionStartOk, Mechanism: "PLAIN", Secret: []byte(long)})
			}
			synctest.Wait()
			p.socket.Close()
		}
		require.Less(t, log.Len(), 32<<10)

		brokertest.Elapse(time.Second)
		newPeer(t, l.dial()).logIn(hello{response: "\x00bob\x00wrong"})
		synctest.Wait()
		require.Regexp(t, `user=bob .*err="no user bob" omitted=190\n$`, log.String())
	})
}

func TestSlowLoginsQueueUp(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, nil, func(t *testing.T, b *bourse.Broker) {
		var running atomic.Int32
		release := make(chan struct{})
		l := newPipes()
		serveOn(t, b, Options{AllowPlaintext: true, MaxConnections: 100, Login: func(context.Context, Credentials) (Access, error) {
			running.Add(1)
			<-release
			return Access{}, nil
		}}, l)
		var peers []*peer
		for range minHandshakes {
			p := newPeer(t, l.dial())
			p.write([]byte(frame.Protocol))
			p.expect(frame.ConnectionStart)
			p.send(method{ID: frame.ConnectionStartOk, Mechanism: "PLAIN", Secret: []byte("\x00ann\x00secret")})
			peers = append(peers, p)
		}
		newPeer(t, l.dial()) // one too many
		brokertest.Elapse(3 * time.Second)
		require.EqualValues(t, 128, running.Load())
		close(release)
		for _, p := range peers { // none was closed for the server's own slowness
			p.expect(frame.ConnectionTune)
		}
	})
}
