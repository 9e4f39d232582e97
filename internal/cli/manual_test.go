package cli

// Goal: what the manual, the examples and deploy/ show gives no password or message away. Method: their serve commands and settings are
// parsed as serve does it, without binding a port. All other lines are searched for addresses on all interfaces, and for passwords in
// arguments.

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// shownFiles returns the texts that users copy from, by their paths.
func shownFiles(t *testing.T) map[string]string {
	all, files := map[string]string{}, os.DirFS(repository)
	for _, root := range []string{"README.md", "SECURITY.md", "replicate/README.md", "docs", "deploy", "examples", "replicate/examples"} {
		require.NoError(t, fs.WalkDir(files, root, func(path string, entry fs.DirEntry, err error) error {
			isText := slices.Contains([]string{".md", ".go", ".py", ".yaml", ".tpl", ".txt", ".env", ".service"}, filepath.Ext(path))
			if err != nil || entry.IsDir() || !isText || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := fs.ReadFile(files, path)
			all[path] = string(text)
			return err
		}))
	}
	return all
}

var (
	shownServe = regexp.MustCompile(`(?m)^(?:\$ )?(bourse|bourse-node) serve (-[^\[\n&#]*)(?:[&#].*)?$`)
	// shownSetting is a variable for a listener, in an environment file or a Compose file.
	shownSetting = regexp.MustCompile(`(?m)^ *(BOURSE_(?:LISTEN|PROBES|HTTP|AMQP|MANAGEMENT|INSECURE)\w*)(?:=|: )"?([^"\n]*)"?$`)
)

func TestShownCommandsKeepTheRuleForPlaintext(t *testing.T) {
	files, flags := shownFiles(t), serveFlagsByProgram(t)
	cert, key, _ := certificate(t)
	login := saved(t, "ops:password")
	withFiles := strings.NewReplacer("rabbit.json", saved(t, `{"vhosts": [{"name": "/"}]}`), "secret.txt", saved(t, testSecret),
		"login.txt", login, "logins.txt", login, "server.pem", cert, "clients.pem", cert, "server.key", key)
	bucket := regexp.MustCompile(`-offsite\S*( s3:\S+)?`) // this program has no S3 client
	commands := 0
	for path, text := range files {
		for _, m := range shownServe.FindAllStringSubmatch(text, -1) {
			commands++
			_, err := parseServeOf(m[1], flags[m[1]], withFiles.Replace(bucket.ReplaceAllString(m[2], "")))
			assert.NoError(t, err, "%s: %s", path, m[0])
		}
	}
	require.GreaterOrEqual(t, commands, 10)

	for _, path := range []string{"deploy/systemd/bourse.env", "deploy/compose/one-node.yaml", "deploy/compose/three-nodes.yaml"} {
		t.Run(path, func(t *testing.T) {
			t.Setenv("BOURSE_SECRET", testSecret)
			t.Setenv("BOURSE_LOGIN", "ops:password")
			for _, m := range shownSetting.FindAllStringSubmatch(files[path], -1) {
				t.Setenv(m[1], m[2])
			}
			cfg, err := parseServeOf("bourse-node", flags["bourse-node"], "-dir unused")
			require.NoError(t, err)
			require.NotNil(t, cfg.probes)
			for _, e := range cfg.exposures() {
				if e.address != nil && !e.encrypted && strings.Contains(path, "systemd") { // it has no network of its own
					assert.True(t, e.address.IP.IsLoopback(), "-%s is %s", e.option, e.address)
				}
			}
			for _, published := range regexp.MustCompile(`[\w.:]*\d:\d+"[,\]]`).FindAllString(files[path], -1) {
				assert.Regexp(t, `^127\.0\.0\.1:`, published)
			}
		})
	}

	chart := files["deploy/helm/bourse/templates/_node.tpl"]
	onRequest := regexp.MustCompile(`if \.Values\.\w+\.insecure }}\n.*BOURSE_INSECURE_`).FindAllString(chart, -1)
	require.Len(t, onRequest, strings.Count(chart, "BOURSE_INSECURE_"), "the chart sets such a variable only for a value named insecure")
	require.NotContains(t, files["deploy/helm/bourse/values.yaml"], "insecure: true")
}

func TestShownLinesGiveNothingAway(t *testing.T) {
	allInterfaces := regexp.MustCompile(`(?:^|[\s"'=` + "`" + `]|0\.0\.0\.0|\[::\]):\d{4,5}\b`)
	harmless := regexp.MustCompile(strings.Join([]string{
		`:7000\b`, `:7001\b`, // Raft and package remote always have TLS
		`-probes :8081`,             // neither logins nor messages
		`serveHTTP\(":9000", web\)`, // the public form of an application
	}, "|"))
	passwordInArgument := regexp.MustCompile(`-at[ =]\S*//[^\s/]*:[^\s/]*@|curl .*(-u |//)[^\s/]*:[^\s/]*[^\s\d/]|` +
		`(-p|--password)[ =]PASSWORD|--from-literal|-H ["']Authorization`)
	for path, text := range shownFiles(t) {
		for line := range strings.Lines(text) {
			assert.False(t, passwordInArgument.MatchString(line), "%s has a password in an argument: %s", path, line)
			line = strings.TrimSuffix(line, "\n")
			if shownServe.MatchString(line) || strings.HasPrefix(path, "deploy/") && shownSetting.MatchString(line) {
				continue // the test above has parsed it
			}
			assert.False(t, allInterfaces.MatchString(harmless.ReplaceAllString(line, "")), "%s listens on all interfaces: %s", path, line)
		}
	}
}
