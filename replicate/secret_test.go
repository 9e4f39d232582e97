package replicate

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logging"
	serving "github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

func TestAMistakenSecret(t *testing.T) {
	token, err := serving.NewToken(testSecret, "worker")
	require.NoError(t, err)
	for says, secret := range map[string]string{
		"a client's token":   token,
		"name of a variable": "BOURSE_SECRET=" + testSecret,
		"comment":            "# production\n" + testSecret,
		"quotes":             `"` + testSecret + `"`,
		"UTF-16":             "\xff\xfe" + strings.Join(strings.Split(testSecret, ""), "\x00") + "\x00",
	} {
		cfg := good(t)
		cfg.InsecureLoopback = false
		warns := func() {
			var log strings.Builder
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			complete, err := cfg.complete()
			require.NoError(t, err)
			logging.Flush(complete.Logger)
			require.Contains(t, log.String(), says)
			require.NotContains(t, log.String(), testSecret)
		}
		cfg.Secret = secret
		_, err := cfg.complete()
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, says)

		cfg.Secret = otherSecret
		cfg.PreviousSecret = secret
		warns()

		require.NoError(t, os.Mkdir(filepath.Join(cfg.Dir, datadir.LogFolder), 0o700))
		cfg.Secret = secret
		cfg.PreviousSecret = ""
		warns()
	}
}

var weakSecret = "a" + strings.Repeat(" ", 30) + "b"

func TestAWeakSecretIsRefusedForANodeThatIsAlone(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Listen: "127.0.0.1:7000", Expect: 1, Secret: weakSecret}
	_, err := cfg.complete()
	require.ErrorIs(t, err, bourse.ErrInvalid)
	require.ErrorContains(t, err, "2 bytes without its white space")

	cfg.Join = []string{"127.0.0.1:7000", "127.0.0.1:7001"}
	require.ErrorContains(t, Restore(t.Context(), cfg, strings.NewReader("")), "2 bytes without its white space")

	var log strings.Builder
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	cfg.Join = nil
	require.NoError(t, os.Mkdir(filepath.Join(cfg.Dir, datadir.LogFolder), 0o700))
	complete, err := cfg.complete()
	require.NoError(t, err)
	logging.Flush(complete.Logger)
	require.Contains(t, log.String(), "2 bytes without its white space")
}

// refusesToForm waits until a node reports its weak secret, and for longer than a cluster takes to form.
func refusesToForm(t *testing.T, n *Node) {
	until(t, "the node names the secret", func() bool {
		return slices.ContainsFunc(n.problems.All(), func(p problems.Problem) bool {
			return p.Kind == problems.Joining && strings.Contains(p.Text, "Config.Secret has 2 bytes")
		})
	})
	<-time.After(2 * n.cfg.timing().Forming())
	require.False(t, n.host.Running())
}

func TestAWeakSecretFormsNoCluster(t *testing.T) {
	simulateCase(t, "Join", func(t *testing.T) {
		c := newJoinCluster(t, 2, 2)
		c.base.InsecureLoopback = false
		c.base.Secret = weakSecret
		first := c.run(c.config(c.base.Join[0]))
		c.run(c.config(c.base.Join[1]))
		refusesToForm(t, first.node)
	})
	simulateCase(t, "Members", func(t *testing.T) {
		c := newCluster(t)
		c.noWait = true
		for i := range c.cfgs {
			c.cfgs[i].InsecureLoopback = false
			c.cfgs[i].Secret = weakSecret
		}
		c.ok(c.start())
		refusesToForm(t, c.nodes[0])
	})
}

// A rotation stands in for the earlier release that has formed a cluster with the weak secret.
func TestAnEmptyNodeJoinsAClusterWithAWeakSecret(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newJoinCluster(t, 1, 1)
		c.base.InsecureLoopback = false
		c.base.Secret = testSecret
		first := c.form()[0]
		c.put(first, "jobs", 5)
		first.stop()
		first.cfg.Secret = weakSecret
		c.base.Secret = weakSecret
		first = c.run(first.cfg)
		second := c.run(c.config(""))
		c.await(1, first, second)
		c.take(second, "jobs", 5)
	})
}
