package main

// This file has a link to the store that a test can break.

import (
	"bytes"
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
)

// insertLink puts a proxy before the store. While the link is broken, requests and answers are lost without a sign.
func (s *service) insertLink() {
	const variable = "AWS_ENDPOINT_URL="
	i := slices.IndexFunc(s.environment, func(entry string) bool { return strings.HasPrefix(entry, variable) })
	store, err := url.Parse(strings.TrimPrefix(s.environment[i], variable))
	require.NoError(s.t, err)
	loseIfBroken := func(ctx context.Context) error {
		if s.broken.Load() {
			<-ctx.Done()
		}
		return ctx.Err()
	}
	proxy := httputil.NewSingleHostReverseProxy(store)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.ModifyResponse = func(r *http.Response) error { return loseIfBroken(r.Request.Context()) }
	link := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body) // The server notices only after the body that a client has given up.
		if err == nil && loseIfBroken(r.Context()) == nil {
			r.Body = io.NopCloser(bytes.NewReader(body))
			proxy.ServeHTTP(w, r)
		}
	}))
	s.t.Cleanup(link.Close)
	own := *s.machine // Other tests use the store at the same time.
	own.environment = slices.Clone(own.environment)
	s.machine = &own
	s.environment[i] = variable + link.URL
}

// breakLink breaks the link for d, and waits until the owner confirms again.
func (s *service) breakLink(d time.Duration, owner *process) {
	s.broken.Store(true)
	<-time.After(d)
	s.broken.Store(false)
	back := time.Now()
	s.await(owner, strings.Count(owner.output(), "job confirmed")+1, "job confirmed")
	s.t.Logf("after an outage of %v, confirms resume in %v", d, time.Since(back).Round(100*time.Millisecond))
}
