package deploymenttest

// Goal: a file from RabbitMQ 4.3 or 4.4 is served as those versions serve it, by their release notes and source. Method: files that are
// written by hand in their shape.

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/server/deployment"
)

func fromVersion(version, file string) string {
	return `{"rabbit_version":"` + version + `",` + file[1:]
}

func TestPrioritiesFollowTheVersionOfTheFile(t *testing.T) {
	const quorum = `queues {"name":"file","arguments":{"x-queue-type":"quorum"}}`
	for version, levels := range map[string]int{"3.13.7": 2, "4.2.5": 2, "4.3.0": 32, "4.4.2": 32, "": 32} {
		s := serve(t, fromVersion(version, file(quorum)), bourse.Options{}, amqp.Options{})
		require.Equal(t, levels, s.queue("/", "file").Priorities, version)
		s.answers("admin / delete-queue file; queue file x-queue-type=quorum; queue client x-queue-type=quorum", "ok")
		require.Equal(t, 32, s.queue("/", "client").Priorities, version)
		s.reload(fromVersion("4.4.2", file(quorum, policy("", `{"max-length":5}`))))
		s.answers("admin / queue file x-queue-type=quorum; queue client x-queue-type=quorum", "ok")
		require.Equal(t, levels, s.queue("/", "file").Priorities, version)
		require.NotContains(t, s.logged(), "inequivalent")
		s.stop()
	}
}

func TestDelayedRetryFollowsThePolicies(t *testing.T) {
	const declare = "admin / queue own x-queue-type=quorum x-delayed-retry-type=all x-delayed-retry-min=3000 x-delayed-retry-max=9000; " +
		"queue plain x-queue-type=quorum; queue classic"
	s := serve(t, file(), bourse.Options{}, amqp.Options{})
	s.answers(declare+"; queue tuned x-queue-type=quorum", "ok")
	require.NoError(t, s.Main().Broker.Declare(ctx, bourse.Queue{Name: "stored", QuorumPriorities: true, Note: `{"type":"quorum",` +
		`"declared":{},"arguments":{"x-delayed-retry-max":9000,"x-delayed-retry-min":3000,"x-delayed-retry-type":"all"}}`}))
	tuned := s.queue("/", "tuned")
	tuned.Retry.Pauses = []time.Duration{time.Second, 2 * time.Second}
	require.NoError(t, s.Main().Broker.Update(ctx, tuned))
	seconds := func(queue string) (firstAndLast [2]float64) {
		if all := s.queue("/", queue).Retry.Pauses; len(all) > 0 {
			firstAndLast = [2]float64{all[0].Seconds(), all[len(all)-1].Seconds()}
		}
		return firstAndLast
	}
	const pattern = "own|plain|classic|stored"
	retry := policy(pattern, `{"delayed-retry-type":"failed","delayed-retry-min":1000,"delayed-retry-max":20000}`)
	operator := `parameters {"component":"operator_policy","name":"o","value":{"pattern":"` + pattern +
		`","definition":{"delayed-retry-min":5000,"delayed-retry-max":30000}}}`
	for _, c := range []struct {
		entries    []string
		own, plain [2]float64
	}{
		{[]string{retry}, [2]float64{1, 9}, [2]float64{1, 20}},
		{[]string{retry, operator}, [2]float64{3, 9}, [2]float64{5, 20}},
		{[]string{policy(pattern, `{"delayed-retry-type":"disabled"}`)}, [2]float64{}, [2]float64{}},
		{[]string{policy("", `{"max-length":5}`)}, [2]float64{3, 9}, [2]float64{}},
	} {
		s.reload(file(c.entries...))
		s.answers(declare, "ok")
		require.Equal(t, [][2]float64{c.own, c.own, c.plain, {}, {1, 2}},
			[][2]float64{seconds("own"), seconds("stored"), seconds("plain"), seconds("classic"), seconds("tuned")}, c.entries)
	}
	require.NotContains(t, s.logged(), "delayed")
	for definition, want := range map[string]string{
		`{"delayed-retry-type":"some"}`: "want all, failed, returned or disabled", `{"delayed-retry-min":0}`: "want at least 1",
	} {
		require.ErrorContains(t, s.Reload(ctx, []byte(file(policy("", definition)))), want)
	}
}

func TestPBKDF2Password(t *testing.T) {
	// Python's hashlib.pbkdf2_hmac has made this hash of "slow-password".
	const slow = `users {"name":"slow","tags":"management","hashing_algorithm":"rabbit_password_hashing_pbkdf2_sha256",` +
		`"password_hash":"AAECAwQFBgcICQoLDA0OD0q+URDyMhtzo8ZfyGzQmYyLojZKyktgsUGzGKHdZnNP"}`
	s := serve(t, file(slow, allowed("slow", "/", "", "", "")), bourse.Options{}, amqp.Options{})
	s.answers("slow:wrong / login", "403")
	s.answers("slow / login", "ok")
	mux := http.NewServeMux()
	s.MountWebUI(mux, func(string, string) bool { return false })
	require.Equal(t, http.StatusOK, request(mux, "slow", "GET", "/admin/queues").Code)
	require.Equal(t, http.StatusUnauthorized, request(mux, "slow:other", "GET", "/admin/queues").Code)
}

func TestAnExportWithoutItsInternalExchanges(t *testing.T) {
	entries := []string{
		`exchanges {"name":"orders","type":"fanout"}`, `queues {"name":"q"}`,
		`bindings {"source":"orders","destination":"inner","destination_type":"exchange"}`,
		`bindings {"source":"inner","destination":"q","destination_type":"queue"}`,
	}
	_, err := deployment.Read(ctx, []byte(fromVersion("4.4.2", file(entries...))), deployment.Scope{})
	require.ErrorContains(t, err, "GET /api/exchanges")
	_, advice, _ := strings.Cut(err.Error(), " add ")
	entry, _, _ := strings.Cut(advice, ` to "exchanges"`)
	s := serve(t, file(append(entries, "exchanges "+strings.Replace(entry, "TYPE", `"fanout"`, 1))...), bourse.Options{}, amqp.Options{})
	s.answers("admin / publish orders k; count q", "1 messages")
}
