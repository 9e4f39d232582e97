package replicate

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logging"
	serving "github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

const otherSecret = "another+secret+for+tests+only+AAAAAAAAAAAAA="

func TestAMistakenSecret(t *testing.T) {
	token, err := serving.NewToken(testSecret, "worker")
	require.NoError(t, err)
	for says, secret := range map[string]string{
		"a client's token": token,
		"UTF-16":           "\xff\xfe" + strings.Join(strings.Split(testSecret, ""), "\x00") + "\x00",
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
