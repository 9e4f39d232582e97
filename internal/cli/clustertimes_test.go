package cli

// Goal: every subcommand of bourse cluster ends within its -timeout or -wait, and says why. Method: servers that stop answering at each
// request in turn.

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// A node without a majority, which shows the member 2 as leaving.
const leaderlessView = `{"clustered":true,"node":"1","voters":3,"replicas":3,"health":{"why_not_ready":"node 3 is down"},` +
	`"members":[{"node":"2","address":"b:1","state":"up","stage":"leaving","change":"leaving"}]}`

// silentAfter returns a node that answers so many requests, and then only accepts them.
func silentAfter(t *testing.T, answers int32) testBroker {
	var requests atomic.Int32
	return testBroker{t: t, at: served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // only then does the context end with the connection
		switch {
		case requests.Add(1) > answers:
			<-r.Context().Done()
		case r.Method == http.MethodGet:
			fmt.Fprint(w, leaderlessView)
		default:
			w.WriteHeader(http.StatusNoContent)
		}
	}))}
}

// A command that ignored its limit would hang, or name another limit.
func TestClusterCommandsEndAtTheirLimit(t *testing.T) {
	testenv.NotQuick(t)
	for _, command := range []string{"remove 2", "remove 2 -no-wait", "cancel-removal 2", "voters 3", "rebalance 3", "moves pause"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			args := strings.Fields("cluster -timeout 300ms " + command)
			silentAfter(t, 0).fails("-timeout of 300ms has expired", args...)
			_, _, text := silentAfter(t, 1).run("", args...)
			require.Regexp(t, `-timeout of 300ms has expired(; the command may have taken effect.*; node 3 is down)?\n$`, text)
		})
	}
	t.Run("a removal that is followed", func(t *testing.T) {
		t.Parallel()
		silentAfter(t, 2).fails("the removal of node 2 continues", "cluster", "remove", "2", "-timeout", "2s")
	})
	t.Run("a removal without a majority", func(t *testing.T) {
		t.Parallel()
		silentAfter(t, 1000).fails("2s: node 3 is down; the removal", "cluster", "remove", "2", "-timeout", "2s")
	})
	outputs := map[string]string{"remove 2": "is not removed yet", "": "ready: no", "-probe ready": "-wait of 2s has expired"}
	outputs["reserve-stop"] = "-wait of 2s has expired"
	for command, want := range outputs {
		t.Run("-wait for "+command, func(t *testing.T) {
			t.Parallel()
			answers := int32(2)
			if command == "-probe ready" || command == "reserve-stop" {
				answers = 0
			}
			status, out, _ := silentAfter(t, answers).run("", strings.Fields("cluster -wait 2s -timeout 0 "+command)...)
			require.Equal(t, exitUnhealthy, status)
			require.Contains(t, out, want)
		})
	}
	t.Run("the port for clients", func(t *testing.T) {
		t.Parallel()
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0") // the kernel accepts, and nobody reads
		require.NoError(t, err)
		defer listener.Close()
		token := filepath.Join(t.TempDir(), "token")
		require.NoError(t, os.WriteFile(token, []byte(remotetest.Token(t, "operator")), 0o600))
		p := testBroker{t: t, at: listener.Addr().String()}
		p.fails("-timeout of 300ms has expired", "cluster", "voters", "3", "-timeout", "300ms", "-token-file", token)
	})
}
