package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// dialTarget dials one server. That has no effect there until greet.
func dialTarget(ctx context.Context, t Target) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	raw, err := t.Dial(ctx)
	if op, ok := err.(*net.OpError); ok && op.Op == "dial" { //nolint:errorlint // a wrapper's text must stay
		err = op.Err // the address is added below
	}
	if err != nil {
		return nil, errtext.Errorf("%s: %w", t.Name, err)
	}
	return raw, nil
}

// greet does the handshake, and closes raw after an error. reached is true if the server has answered, even with a refusal.
func (c *Client) greet(ctx context.Context, raw net.Conn, t Target, hello protocol.Hello) (_ *connection, reached bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	conn := &connection{Conn: raw, target: t, sent: time.Now()}
	stop := context.AfterFunc(ctx, func() { closeConn(raw) })
	conn.welcome, err = exchangeHello(raw, hello)
	reached = err == nil
	if !stop() {
		err = fmt.Errorf("no answer to the hello: %w", ctx.Err())
	}
	if conn.welcome.Elsewhere {
		conn.welcome.Refusal = errElsewhere
	}
	err = cmp.Or(err, conn.welcome.Refusal)
	if err != nil {
		closeConn(raw)
		return nil, reached, errtext.Errorf("%s: %w", t.Name, err)
	}
	return conn, true, nil
}

func (c *Client) hello(needsReady, resume bool) protocol.Hello {
	h := protocol.Hello{Version: protocol.Version, OldestVersion: protocol.Version, PID: os.Getpid(), NeedsReady: needsReady}
	if token := c.Tokens.InUse(); token != nil {
		h.Name = token.Subject
		h.Key = token.Key
	}
	h.Features = protocol.ClientFeatures()
	h.Attempt = c.hellos.Add(1)
	h.Host, _ = os.Hostname()
	if len(os.Args) > 0 {
		h.Program = filepath.Base(os.Args[0])
	}
	if c.Operator {
		h.Features = append(h.Features, protocol.FeatureOperator)
	}
	carries := c.dropping.Load() > 0 || c.carrier.carries()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !carries { // the answer waits for the end of the replaced session, which would delay the claims
		h.Replaces = c.replaces
	}
	if c.session != nil && resume {
		h.Received = c.session.link.Received()
		h.Resume = c.session.secret
	}
	return h
}

func exchangeHello(conn net.Conn, hello protocol.Hello) (w protocol.Welcome, err error) {
	if _, err := conn.Write(link.Finish(codec.Append(link.AppendHeader(nil, protocol.FrameHello), hello), 0)); err != nil {
		return w, err
	}
	kind, body, err := link.ReadOne(conn, protocol.MaxWelcomeBytes)
	// This is how TLS 1.3 reports a refused client certificate.
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return w, fmt.Errorf("%w: %w", protocol.ErrDenied, err)
	} else if err != nil {
		return w, err
	}
	r := wire.NewReader(body)
	w, err = codec.Read[protocol.Welcome](&r)
	if err != nil || kind != protocol.FrameWelcome || w.Refusal == nil && (w.Session == "" || w.Lease <= 0) {
		return w, errors.New("the answer is not that of a bourse server")
	}
	return w, w.CheckRelease()
}
