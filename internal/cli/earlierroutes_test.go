package cli

// Goal: a server that cannot tell the effects of a command on flows causes a warning, and no error. Method: a handler without those routes.

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWarningsOfFlowsAtAnEarlierRelease(t *testing.T) {
	earlier := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		_, _ = io.WriteString(w, `{"error":{"type":"no_route","message":"there is no route"}}`)
	})
	api := &apiClient{ctx: t.Context(), base: "http://localhost", transport: inProcess{earlier}}
	var warnings strings.Builder
	c := &call{console: console{errs: &warnings}}
	require.NoError(t, c.confirmFlows(api, "q", nil, true))
	require.Contains(t, warnings.String(), "it is unknown whether")
}
