package jobtest

// Goal: a generated ID tells nothing about another. Method: every way to publish sends messages without an ID to one queue, and all IDs are
// compared with each other.

import (
	"encoding/hex"
	"math/bits"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

func generatedIDsAreUnrelated(c *callers) {
	c.declare(bourse.Queue{Name: c.q, AtomicSet: c.q, Status: forAnHour}, bourse.Queue{Name: c.r, AtomicSet: c.q})
	by := func(way string) bourse.Message { return bourse.Message{RoutingKey: c.q, Body: []byte(way)} }
	b := c.next() // one publisher, since the IDs of two would differ even if each counted
	sent := 0
	for range 2 {
		for _, way := range publishWays {
			require.NoError(c, way.start(c.ctx, b, c.r, by(way.method))())
			sent++
		}
		for _, path := range []string{"/publish", "/queues/" + url.PathEscape(c.q) + "/messages"} {
			body := strings.NewReader(`{"routing_key": "` + c.q + `", "body": "HTTP"}`)
			r := httptest.NewRequestWithContext(c.ctx, http.MethodPost, path, body)
			r.Header.Set("Content-Type", "application/json")
			w := httptest.NewRecorder()
			admin.Handler(b, admin.Options{BehindLogin: true}).ServeHTTP(w, r)
			require.Equal(c, http.StatusOK, w.Code, "%s: %s", path, w.Body)
			sent++
		}
	}
	for way, publish := range map[string]func([]bourse.Message) error{
		"one PublishBatch":  func(ms []bourse.Message) error { return b.PublishBatch(c.ctx, ms) },
		"one PublishAtomic": func(ms []bourse.Message) error { return b.PublishAtomic(c.ctx, ms) },
		"one AckAndPublish": func(ms []bourse.Message) error { return ackAndPublish(c.ctx, b, c.r, ms) },
	} {
		require.NoError(c, publish(slices.Repeat([]bourse.Message{by(way)}, 3)))
		sent += 3
	}
	returned, errs := make([]string, 48), make([]error, 48)
	var calls sync.WaitGroup
	for i := range returned { // so many that a single process batches them
		calls.Go(func() { returned[i], errs[i] = b.Enqueue(c.ctx, c.q, by("concurrent calls")) })
	}
	calls.Wait()
	for i, id := range returned {
		require.NoError(c, errs[i])
		_, err := b.Status(c.ctx, c.q, id)
		require.NoError(c, err, "the message is stored under the ID that its publisher has got")
		sent++
	}

	sub, err := b.Subscribe(c.ctx, c.q, bourse.SubscribeOptions{Prefetch: sent})
	require.NoError(c, err)
	defer func() { require.NoError(c, sub.Close()) }()
	var all []*bourse.Delivery
	for range sent {
		d, err := sub.Next(c.ctx)
		require.NoError(c, err)
		require.Regexp(c, `^[0-9a-f]{32}$`, d.ID)
		for _, other := range all {
			if areRelated(d.ID, other.ID) {
				c.Errorf("%s by %s resembles %s by %s", d.ID, d.Body, other.ID, other.Body)
				break
			}
		}
		all = append(all, d)
	}
}

// areRelated reports whether two IDs have the same half, or differ in fewer than 20 bits. For random IDs the chance is below 1e-15.
func areRelated(a, b string) bool {
	x, _ := hex.DecodeString(a) // the caller has checked both
	y, _ := hex.DecodeString(b)
	differing := 0
	for i := range x {
		differing += bits.OnesCount8(x[i] ^ y[i])
	}
	return differing < 20 || a[:16] == b[:16] || a[16:] == b[16:]
}
