package httplimit

// Goal: what requests and responses hold at a time is bounded over all ports, and neither stalled nor slow clients harm the others.
// Method: servers on pipes, which buffer nothing, in virtual time. The handlers count what they hold.

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/remotetest"
)

const megabyte = 1 << 20

var zeros = make([]byte, maxBodyBytes)

// gauge counts what is held now, and at most.
type gauge struct {
	mu        sync.Mutex
	now, peak int
}

func (g *gauge) add(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.now += n
	g.peak = max(g.peak, g.now)
}

func (g *gauge) read() (now, peak int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.now, g.peak
}

type site struct {
	t     *testing.T
	ports [2]*remotetest.Pipes
	held  gauge
	work  time.Duration // of a handler that has its room
}

func inBubble(t *testing.T, test func(s *site)) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t}
		defer time.Sleep(time.Second) // net/http sleeps before it closes some connections
		limiter := New(slog.New(slog.DiscardHandler))
		mux := http.NewServeMux()
		mux.HandleFunc("/probe", func(http.ResponseWriter, *http.Request) {})
		mux.HandleFunc("/scrape", s.scrape)
		mux.HandleFunc("/publish", s.publish)
		for i := range s.ports {
			s.ports[i] = remotetest.NewPipes()
			server := &http.Server{Handler: mux}
			Apply(server)
			go server.Serve(limiter.Listen(s.ports[i])) // ends with Close
			defer server.Close()
		}
		test(s)
	})
}

func (s *site) scrape(w http.ResponseWriter, r *http.Request) {
	if err := Reserve(r.Context(), 1); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	time.Sleep(time.Millisecond) // a handler whose connection was closed for this one ends first
	s.held.add(megabyte)
	defer s.held.add(-megabyte)
	time.Sleep(s.work)
	w.Write(zeros[:megabyte])
}

func (s *site) publish(w http.ResponseWriter, r *http.Request) {
	n, err := io.Copy(io.Discard, r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	s.held.add(int(n))
	defer s.held.add(-int(n))
	time.Sleep(s.work)
}

// send writes a request in the background, and reads nothing.
func (s *site) send(port int, parts ...[]byte) net.Conn {
	socket, err := s.ports[port%2].Dial(s.t.Context(), "", "")
	require.NoError(s.t, err)
	s.t.Cleanup(func() { socket.Close() })
	go func() { // ends with the socket
		for _, part := range parts {
			socket.Write(part)
		}
	}()
	return socket
}

func head(method, path, headers string) []byte {
	return []byte(method + " " + path + " HTTP/1.1\r\nHost: broker\r\n" + headers + "\r\n")
}

// statusOf reads a whole response, and returns 0 if the connection ends first.
func statusOf(from io.Reader) int {
	response, err := http.ReadResponse(bufio.NewReader(from), nil)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return 0
	}
	return response.StatusCode
}

func (s *site) get(path string) int { return statusOf(s.send(0, head("GET", path, ""))) }

type slowReader struct{ io.Reader }

func (r slowReader) Read(p []byte) (int, error) {
	time.Sleep(30 * time.Millisecond)
	return r.Reader.Read(p[:min(len(p), 4<<10)])
}

func TestStalledClientsAreBoundedAndEvicted(t *testing.T) {
	inBubble(t, func(s *site) {
		slow := make(chan int, 1)
		go func() { slow <- statusOf(slowReader{s.send(0, head("GET", "/scrape", ""))}) }() // ends with the response
		synctest.Wait()
		for i := range 450 {
			s.send(i, head("GET", "/scrape", ""))
		}
		synctest.Wait()
		began := time.Now()
		require.Equal(s.t, http.StatusOK, s.get("/probe"))
		require.Zero(s.t, time.Since(began))
		require.Equal(s.t, http.StatusOK, s.get("/scrape"))
		require.Equal(s.t, http.StatusOK, <-slow)
		_, peak := s.held.read()
		require.LessOrEqual(s.t, peak, accountBytes/2+megabyte)
	})
}

func TestARequestWaitsOnlySoLongForBusyHandlers(t *testing.T) {
	inBubble(t, func(s *site) {
		s.work = 2 * maxWait
		var busy []net.Conn
		for i := range accountBytes / reservedBytes {
			busy = append(busy, s.send(i, head("GET", "/scrape", "")))
		}
		synctest.Wait()
		require.Equal(s.t, http.StatusServiceUnavailable, s.get("/scrape"))
		for _, socket := range busy {
			require.Equal(s.t, http.StatusOK, statusOf(socket))
		}
		require.Equal(s.t, http.StatusOK, s.get("/scrape"))
	})
}

// Requests that are charged in steps must not wait for each other.
func TestLargeRequestsTakeTurns(t *testing.T) {
	const size = 2 * megabyte
	body, length := zeros[:size], fmt.Sprintf("Content-Length: %d\r\n", size)
	for name, request := range map[string][][]byte{
		"with a length": {head("POST", "/publish", length), body},
		"in chunks": {
			head("POST", "/publish", "Transfer-Encoding: chunked\r\n"), fmt.Appendf(nil, "%x\r\n", size), body, []byte("\r\n0\r\n\r\n"),
		},
		"with a large header": {head("POST", "/publish", length+"X: "+strings.Repeat("x", 2*freeBytes)+"\r\n"), body},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *site) {
				s.work = 100 * time.Millisecond
				var clients sync.WaitGroup
				for i := range 80 {
					socket := s.send(i, request...)
					clients.Go(func() { assert.Equal(s.t, http.StatusOK, statusOf(socket)) })
				}
				clients.Wait()
				_, peak := s.held.read()
				require.LessOrEqual(s.t, peak, accountBytes/bodyCopies+size)
			})
		})
	}
}

func TestUnfinishedRequestsAreEvicted(t *testing.T) {
	for name, unfinished := range map[string][]byte{
		"header": []byte("GET /probe HTTP/1.1\r\nX: " + strings.Repeat("x", 2*freeBytes)),
		"body":   head("POST", "/publish", fmt.Sprintf("Content-Length: %d\r\n", megabyte)),
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *site) {
				var closed gauge
				for i := range 100 {
					socket := s.send(i, unfinished)
					go func() { // ends with the socket
						io.Copy(io.Discard, socket)
						closed.add(1)
					}()
				}
				synctest.Wait()
				length := fmt.Sprintf("Content-Length: %d\r\n", megabyte)
				require.Equal(s.t, http.StatusOK, statusOf(s.send(0, head("POST", "/publish", length), zeros[:megabyte])))
				synctest.Wait()
				n, _ := closed.read()
				require.LessOrEqual(s.t, 100-n, accountBytes/largeHeaderBytes)
			})
		})
	}
}

func TestTheLongestIdleConnectionIsEvicted(t *testing.T) {
	inBubble(t, func(s *site) {
		s.work = time.Minute
		busy := s.send(0, head("GET", "/scrape", ""))
		time.Sleep(time.Second)
		oldest := s.send(1)
		time.Sleep(time.Second)
		for i := range maxConnections - 2 {
			s.send(i)
		}
		synctest.Wait()
		require.Equal(s.t, http.StatusOK, s.get("/probe"))
		require.Zero(s.t, statusOf(oldest))
		require.Equal(s.t, http.StatusOK, statusOf(busy))
	})
}
