package kube

// Goal: a pod leaves its cluster, or stops without waiting, only if the API server says so. Method: a handler stands in for that server.

import (
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

type answer struct {
	status int
	body   string
}

// script answers in order, and repeats its last answer.
type script []answer

func (s *script) RoundTrip(*http.Request) (*http.Response, error) {
	next := (*s)[0]
	if len(*s) > 1 {
		*s = (*s)[1:]
	}
	return &http.Response{StatusCode: next.status, Body: io.NopCloser(strings.NewReader(next.body))}, nil
}

func TestWhyStopping(t *testing.T) {
	three := answer{200, `{"spec":{"replicas":3}}`}
	for name, c := range map[string]struct {
		pod     string
		answers script
		want    StopReason
		failure string
	}{
		"the last that stays": {"a-b-2", script{three}, Restart, ""},
		"the first that goes": {"a-b-3", script{three}, ScaleDown, ""},
		"below the start":     {"a-b-0", script{{200, `{"spec":{"replicas":3,"ordinals":{"start":1}}}`}}, ScaleDown, ""},
		"within the ordinals": {"a-b-3", script{{200, `{"spec":{"replicas":3,"ordinals":{"start":1}}}`}}, Restart, ""},
		"no replicas":         {"a-b-0", script{{200, `{"spec":{"replicas":0}}`}}, StopAll, ""},
		"being deleted":       {"a-b-0", script{{200, `{"metadata":{"deletionTimestamp":"x"},"spec":{"replicas":3}}`}}, StopAll, ""},
		"deleted":             {"a-b-0", script{{404, `{"reason":"NotFound"}`}}, StopAll, ""},
		"restoring": {
			"a-b-2", script{{200, `{"metadata":{"annotations":{"bourse/restoring":"r1"}},"spec":{"replicas":1}}`}}, StopAll, "",
		},
		"404 of a proxy":    {"a-b-0", script{{404, "no route"}}, Restart, "status 404"},
		"other JSON":        {"a-b-0", script{{200, "{}"}}, Restart, "no spec.replicas"},
		"forbidden":         {"a-b-3", script{{403, `{"message":"no Role"}`}, three}, Restart, "no Role"},
		"a passing failure": {"a-b-3", script{{429, ""}, {503, ""}, three}, ScaleDown, ""},
		"a lasting failure": {"a-b-3", script{{503, ""}}, Restart, "status 503"},
		"another pod":       {"c-3", script{three}, Restart, "not the name of a pod"},
	} {
		synctest.Test(t, func(t *testing.T) {
			client := &Client{base: "https://api.test", namespace: "shop", transport: &c.answers}
			got, _, err := client.WhyStopping(t.Context(), "a-b", c.pod)
			require.Equal(t, c.want, got, name)
			if c.failure == "" {
				require.NoError(t, err, name)
			} else {
				require.ErrorContains(t, err, c.failure, name)
			}
		})
	}
}

func TestInPod(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer t0ken" && r.URL.Path == "/api/v1/nodes/m1" {
			io.WriteString(w, `{"metadata":{"labels":{"topology.kubernetes.io/zone":"west"}}}`)
		}
	}))
	defer server.Close()
	host, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	t.Setenv("KUBERNETES_SERVICE_HOST", host)
	t.Setenv("KUBERNETES_SERVICE_PORT", port)
	dir := t.TempDir()
	_, err := InPod(dir)
	require.ErrorContains(t, err, "no service account token")

	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for name, content := range map[string]string{"token": "t0ken\n", "namespace": "shop", "ca.crt": string(ca)} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	client, err := InPod(dir)
	require.NoError(t, err)
	zone, err := client.Zone(t.Context(), "m1")
	require.NoError(t, err)
	require.Equal(t, "west", zone)
}
