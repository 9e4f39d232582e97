package deploymenttest

// Goal: the patterns that only PCRE has work in permissions, policies and the management API, and one without an answer grants nothing and
// changes nothing. Method: a pattern that would backtrack for longer than any machine lasts.

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/management"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func (s *site) managementAPI() http.Handler {
	api, err := management.NewHandler(s.AMQP(), management.Options{Login: s.ManagementLogin})
	require.NoError(s.t, err)
	s.t.Cleanup(api.Close)
	return deployment.WithPeer(api)
}

func byRegex(pattern string) string {
	return "/api/queues/%2F?page=1&use_regex=true&columns=name&name=" + url.QueryEscape(pattern)
}

func TestLookaheads(t *testing.T) {
	testenv.NotQuick(t)
	const pattern = `^mail\.(?!dlq).*`
	s := serve(t, file(`queues {"name":"mail.in"}`, `queues {"name":"mail.dlq"}`, policy(pattern, `{"max-length":7}`),
		user("ann", ""), allowed("ann", "/", pattern, "", pattern)), bourse.Options{}, amqp.Options{})
	s.answers("ann / queue mail.out; get mail.in", "empty")
	s.answers("ann / get mail.dlq", "403")
	for name, want := range map[string]int64{"mail.in": 7, "mail.out": 7, "mail.dlq": 0} {
		require.Equal(t, want, s.queue("/", name).MaxMessages, name)
	}
	listed := request(s.managementAPI(), "admin", "GET", byRegex(strings.ToUpper(pattern))).Body.String()
	require.Regexp(t, `(?s)"filtered_count":2,.*mail\.in.*mail\.out`, listed)
}

func TestPatternWithoutAnAnswer(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	const slow = `^(?!(a+)+\1$)` // it would match the name in the end
	name := strings.Repeat("a", 200) + "!"
	text := file(user("ann", ""), allowed("ann", "/", "", "", slow), policy("a", `{"max-length":7}`))
	s := serve(t, text, bourse.Options{}, amqp.Options{})
	s.answers("admin / queue "+name, "ok")
	s.answers("ann / get "+name, "403")
	require.Regexp(t, `a permission is denied.* user=ann .*takes too long`, s.logged())
	listed := request(s.managementAPI(), "admin", "GET", byRegex(slow))
	require.Equal(t, http.StatusBadRequest, listed.Code)
	require.Contains(t, listed.Body.String(), "takes too long")

	s.reload(file(policy(slow, `{"max-length":1}`)))
	require.EqualValues(t, 7, s.queue("/", name).MaxMessages)
	require.Regexp(t, `keeps its settings.*takes too long`, s.logged())
	s.answers("admin / queue "+name+"2", "406")
}
