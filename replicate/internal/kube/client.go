package kube

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// AccountDir is where Kubernetes mounts the credentials of a pod's service account.
const AccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

const (
	attempts       = 3
	retryDelay     = time.Second
	requestTimeout = 5 * time.Second
	maxObjectBytes = 4 << 20 // etcd stores at most 1.5 MiB by default
)

var errNotFound = errors.New("there is no such object")

// Client reads objects. Its methods may be called concurrently.
type Client struct {
	base, token, namespace string
	// transport is no http.Client, which would follow a redirect with the token. It ignores the proxy variables of an application.
	transport http.RoundTripper
}

// InPod returns a client for the API server that the environment names, with the credentials in dir.
func InPod(dir string) (*Client, error) {
	host, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return nil, errors.New("this is no pod of Kubernetes: KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set")
	}
	files := map[string]string{}
	for _, name := range []string{"token", "namespace", "ca.crt"} {
		content, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return nil, fmt.Errorf("the pod has no service account token: %w", err)
		}
		files[name] = strings.TrimSpace(string(content))
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(files["ca.crt"])) {
		return nil, fmt.Errorf("%s has no certificate", filepath.Join(dir, "ca.crt"))
	}
	return &Client{
		base: "https://" + net.JoinHostPort(host, port), token: files["token"], namespace: files["namespace"],
		transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, DisableKeepAlives: true},
	}, nil
}

// get decodes an object. It retries after failures that may pass, and takes at most 17 seconds.
func (c *Client) get(ctx context.Context, path string, object any) error {
	for attempt := 1; ; attempt++ {
		final, err := c.request(ctx, path, object)
		if err == nil {
			return nil
		}
		if final || attempt == attempts {
			return fmt.Errorf("get %s from the Kubernetes API: %w", path, err)
		}
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *Client) request(ctx context.Context, path string, object any) (final bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base+path, nil)
	if err != nil {
		return true, err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("Accept", "application/json")
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return false, err
	}
	defer func() { _ = response.Body.Close() }() // it is only read
	body := json.NewDecoder(io.LimitReader(response.Body, maxObjectBytes))
	if response.StatusCode == http.StatusOK {
		return false, body.Decode(object)
	}
	var status struct{ Reason, Message string }
	_ = body.Decode(&status)         // a proxy may answer in another format
	if status.Reason == "NotFound" { // the status 404 alone could come from that proxy
		return true, errNotFound
	}
	passing := response.StatusCode == http.StatusTooManyRequests || response.StatusCode >= http.StatusInternalServerError
	return !passing, fmt.Errorf("status %d: %.300s", response.StatusCode, status.Message)
}
