package cli

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/boursemq/bourse/internal/server/httplimit"
)

// httpStopTimeout is how long HTTP requests may take to finish once the broker is closed.
const httpStopTimeout = 5 * time.Second

// listeners holds the ports of serve, and runs their servers. It is not safe for concurrent use.
type listeners struct {
	log     *slog.Logger
	ended   chan error         // the result of the first server that ends; received by await, never closed
	limiter *httplimit.Limiter // of all HTTP ports
	bound   []net.Listener
	sites   []*http.Server
}

func newListeners(log *slog.Logger) *listeners {
	return &listeners{log: log, ended: make(chan error, 1), limiter: httplimit.New(log)}
}

// listen binds the address of an option. The listener is nil if address is, and has TLS unless config is nil.
func (ls *listeners) listen(option string, address *net.TCPAddr, config *tls.Config) (net.Listener, error) {
	if address == nil {
		return nil, nil
	}
	l, err := net.ListenTCP("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("%w; choose another address with -%s", err, option)
	}
	ls.bound = append(ls.bound, l)
	return withTLS(l, config), nil
}

// listenHTTP is listen for startHTTP and startSite.
func (ls *listeners) listenHTTP(option string, address *net.TCPAddr, config *tls.Config) (net.Listener, error) {
	l, err := ls.listen(option, address, nil)
	if l == nil {
		return nil, err
	}
	return withTLS(ls.limiter.Listen(l), config), nil
}

func withTLS(l net.Listener, config *tls.Config) net.Listener {
	if config == nil {
		return l
	}
	return tls.NewListener(l, config)
}

// start runs a server on l. When it returns, the broker shuts down.
func (ls *listeners) start(serve func(net.Listener) error, l net.Listener) {
	go func() { // ends with l; the server's own shutdown waits for it
		err := serve(l)
		select {
		case ls.ended <- err:
		default:
		}
	}()
}

// startHTTP serves handler on l, until close.
func (ls *listeners) startHTTP(handler http.Handler, l net.Listener) {
	site := newHTTPServer(ls.log)
	site.Handler = handler
	ls.startSite(site, l)
}

// startSite runs an HTTP server on l, until close.
func (ls *listeners) startSite(site *http.Server, l net.Listener) {
	httplimit.Apply(site)
	ls.sites = append(ls.sites, site)
	ls.start(site.Serve, l)
}

// close shuts the HTTP servers down, and closes all ports. It may be called again.
func (ls *listeners) close() {
	ctx, cancel := context.WithTimeout(context.Background(), httpStopTimeout)
	defer cancel()
	for _, site := range ls.sites {
		if site.Shutdown(ctx) != nil {
			_ = site.Close() // these requests can change nothing any more
		}
	}
	for _, l := range ls.bound {
		_ = l.Close() // its server may have closed it
	}
}
