package cli

import (
	"container/list"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
)

// connectionLimit bounds the connections of an http.Server. At the limit it closes the one that has waited longest for a request, so that
// silent clients cannot lock others out. It is safe for concurrent use.
type connectionLimit struct {
	limit int

	mu      sync.Mutex                 // guards the fields below; leaf lock
	open    map[net.Conn]*list.Element // the element in waiting, or nil during a request
	waiting list.List                  // of net.Conn, the longest first
}

func newConnectionLimit(limit int) *connectionLimit {
	return &connectionLimit{limit: limit, open: map[net.Conn]*list.Element{}}
}

// track is an http.Server.ConnState.
func (l *connectionLimit) track(conn net.Conn, state http.ConnState) {
	excess := l.record(conn, state)
	if secured, ok := excess.(*tls.Conn); ok { // its own Close may wait for the client
		excess = secured.NetConn()
	}
	if excess != nil {
		_ = excess.Close() // the server may have closed it
	}
}

// record returns the connection to close, or nil.
func (l *connectionLimit) record(conn net.Conn, state http.ConnState) net.Conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	place, known := l.open[conn]
	if place != nil {
		l.waiting.Remove(place)
	}
	delete(l.open, conn)
	switch {
	case state == http.StateNew, state == http.StateIdle && known:
		l.open[conn] = l.waiting.PushBack(conn)
	case state == http.StateActive && known:
		l.open[conn] = nil
	}
	if len(l.open) <= l.limit {
		return nil
	}
	excess, _ := l.waiting.Remove(l.waiting.Front()).(net.Conn) // at least the new connection waits
	delete(l.open, excess)
	return excess
}
