package s3bucket

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"time"
)

const (
	dialTimeout = 10 * time.Second
	// silenceTimeout ends a request that moves no byte. A limit on the whole request would fail large objects on a slow network.
	silenceTimeout = 30 * time.Second
)

type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

func newTransport(dial dialFunc) http.RoundTripper {
	watched := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return watchedConn{conn}, nil
	}
	return splitTransport{listings: newPool(dial), others: newPool(watched)}
}

func newPool(dial dialFunc) http.RoundTripper {
	return &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         dial,
		MaxIdleConnsPerHost: 32,
		IdleConnTimeout:     silenceTimeout / 2, // an idle connection is silent too
		DisableCompression:  true,
	}
}

// watchedConn fails once it has been silent in both directions for silenceTimeout.
type watchedConn struct{ net.Conn }

func (c watchedConn) Read(p []byte) (int, error) {
	c.extend()
	return c.Conn.Read(p)
}

func (c watchedConn) Write(p []byte) (int, error) {
	c.extend()
	return c.Conn.Write(p)
}

func (c watchedConn) extend() {
	_ = c.SetDeadline(time.Now().Add(silenceTimeout)) // it fails only on a closed connection, as the next call does
}

var errNoListing = errors.New("the answer is no S3 listing")

// splitTransport spares listings the silenceTimeout, since a store may be silent for minutes while it scans delete markers.
type splitTransport struct{ listings, others http.RoundTripper }

// RoundTrip refuses a successful answer to a listing that is some other document. minio-go takes any XML or HTML for an empty listing, so a
// wrong endpoint would look like an empty bucket.
func (t splitTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	if !request.URL.Query().Has("prefix") {
		return t.others.RoundTrip(request)
	}
	response, err := t.listings.RoundTrip(request)
	if err != nil || response.StatusCode != http.StatusOK {
		return response, err
	}
	body := bufio.NewReader(response.Body)
	start, err := body.Peek(1024)
	if err == nil || errors.Is(err, io.EOF) {
		err = nil
		if !bytes.Contains(start, []byte("ListBucketResult")) {
			err = errNoListing
		}
	}
	if err != nil {
		return nil, errors.Join(err, response.Body.Close())
	}
	response.Body = struct {
		io.Reader
		io.Closer
	}{body, response.Body}
	return response, nil
}
