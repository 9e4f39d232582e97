package admin_test

// Goal: responses with large bodies take a bounded amount of memory however many clients do not read them, and have the same bytes as if
// they were encoded at once. Method: response writers that block, in a synctest bubble.

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"hash/crc32"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// stalledWriter blocks until resume is closed, and keeps only a checksum.
type stalledWriter struct {
	http.ResponseWriter
	resume <-chan struct{}
	sum    uint32
}

func (w *stalledWriter) Write(p []byte) (int, error) {
	<-w.resume
	w.sum = crc32.Update(w.sum, crc32.IEEETable, p)
	return len(p), nil
}

func TestLargeResponsesShareABudget(t *testing.T) {
	testenv.NotQuick(t)
	const clients, size = 12, 1 << 20
	for _, path := range []string{"messages/1/body", "messages/1", "messages?preview=2000000", "arrivals?preview=2000000"} {
		t.Run(path, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixtureWith(t, bourse.Options{MemoryLimit: 8 << 20}, bourse.Queue{Name: "q"})
				f.send("q", bourse.Message{Body: brokertest.Noise(0, size)})
				resume, sums := make(chan struct{}), make(chan uint32, clients)
				growth := brokertest.HeapGrowth()
				for range clients {
					go func() { // ends after resume
						w := &stalledWriter{ResponseWriter: httptest.NewRecorder(), resume: resume}
						f.h.ServeHTTP(w, httptest.NewRequest("GET", "/queues/q/"+path, nil))
						sums <- w.sum
					}()
				}
				brokertest.Elapse(time.Second)
				grown := growth()
				w := httptest.NewRecorder()
				f.h.ServeHTTP(w, httptest.NewRequest("GET", "/queues/q/"+path, nil))
				close(resume)

				require.Less(t, grown, int64(clients*size/2))
				require.Greater(t, w.Body.Len(), size-1)
				for range clients {
					require.Equal(t, crc32.ChecksumIEEE(w.Body.Bytes()), <-sums)
				}
			})
		})
	}
}

func TestLargePreviewsAreEncodedInPieces(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	text, binary := strings.Repeat("\"<\u0085€😀\n", 9000), brokertest.Noise(0, 100_001)
	f.send("q", bourse.Message{Body: []byte(text)}, bourse.Message{Body: []byte("small")}, bourse.Message{Body: binary})
	for _, preview := range []int{60_000, 200_000} {
		w := f.serve(fmt.Sprint("GET /queues/q/messages?preview=", preview))
		require.False(t, bytes.Contains(w.Body.Bytes(), []byte("\u0085")), "control characters are escaped")
		o := f.decoded(w)
		require.True(t, o.text("messages.0.body") == text[:min(len(text), preview)])
		require.Equal(t, "small", o.text("messages.1.body"))
		require.True(t, o.text("messages.2.body_base64") == base64.StdEncoding.EncodeToString(binary[:min(len(binary), preview)]))
		require.Equal(t, preview < len(binary), o.at("messages.2.body_truncated") == true)
	}
}
