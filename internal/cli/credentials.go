package cli

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/remote"
)

// credentialSource is where a credential comes from: the file that an option names, or else the environment. No option takes the credential
// itself, since the command line shows in the process list.
type credentialSource struct{ option, variable string }

var (
	tokenSource    = credentialSource{"token-file", "BOURSE_TOKEN"}
	secretSource   = credentialSource{"secret-file", "BOURSE_SECRET"}
	previousSource = credentialSource{"previous-secret-file", "BOURSE_PREVIOUS_SECRET"}
	loginSource    = credentialSource{"login-file", "BOURSE_LOGIN"}
)

// SecretFlags are the options of Call.Secrets.
var SecretFlags = WithVariables([]Flag{
	{Name: "secret-file", Arg: "FILE", Default: "", Usage: "from bourse secret; default: the environment variable BOURSE_SECRET"},
	{Name: "previous-secret-file", Arg: "FILE", Default: "",
		Usage: "keeps old tokens valid during a rotation; default: BOURSE_PREVIOUS_SECRET"},
})

func (s credentialSource) String() string { return s.variable + " or -" + s.option }

// origin returns the name of the option or variable from which credential reads s.
func (c *call) origin(s credentialSource) string {
	if c.given(s.option) {
		return "-" + s.option
	}
	return s.variable
}

const maxCredentialBytes = 64 << 10

var errEmptyCredential = errors.New("is empty")

// credential returns the unmodified content of a source, or "" if there is none. Its errors do not quote the file name, since a user may
// have passed the credential itself by mistake.
func (c *call) credential(s credentialSource) (string, error) {
	if !c.given(s.option) {
		if text := os.Getenv(s.variable); !credential.IsBlank(text) {
			return text, nil
		}
		return "", nil
	}
	if text, ok := c.credentials[s]; ok {
		return text, nil
	}
	content, err := c.input(option[string](c, s.option), maxCredentialBytes)
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		err = path.Err
	}
	if err != nil {
		return "", fmt.Errorf("cannot read the file of -%s: %w", s.option, err)
	}
	text := string(content)
	if credential.IsBlank(text) {
		return "", fmt.Errorf("the file of -%s %w", s.option, errEmptyCredential)
	}
	if c.credentials == nil {
		c.credentials = map[credentialSource]string{}
	}
	c.credentials[s] = text
	return text, nil
}

// secret reads a secret from s, and validates it.
func (c *call) secret(s credentialSource) (string, error) {
	content, err := c.credential(s)
	secret := credential.SecretInFile(content)
	if err != nil || secret == "" {
		return "", err
	}
	if err := credential.CheckServerSecret(secret); err != nil {
		return "", fmt.Errorf("the secret in %s %w", c.origin(s), err)
	}
	return secret, nil
}

// refuseMistake refuses a secret that is probably not the intended one, but only if dir holds no data yet. For an existing directory the
// server logs a warning instead.
func (c *call) refuseMistake(secret, dir string) error {
	mistake := credential.Mistake(secret)
	if mistake == nil {
		return nil
	}
	for _, name := range []string{"FORMAT", "raft+log", "dragonboat.ds", "replaced+rejoin"} {
		if _, err := os.Lstat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	return fmt.Errorf("the secret in %s %s", c.origin(secretSource), credential.Refusal(mistake))
}

var secretCommand = Command{
	Name:   "secret",
	Does:   "prints a new secret for a server",
	More:   "The secret is 32 random bytes in hexadecimal. Give it to bourse serve or remote.ServerOptions, and never to a client.\n",
	target: targetNone,
	run:    printSecret,
}

func printSecret(c *call) error {
	if err := c.operands(0, 0); err != nil {
		return err
	}
	var secret [32]byte
	_, _ = rand.Read(secret[:]) // it never fails
	return c.printLine("%s", hex.EncodeToString(secret[:]))
}

var tokenCommand = Command{
	Name: "token",
	Args: "[-expires WHEN] [-secret-file FILE] NAME",
	Does: "prints the token of a client",
	Flags: []Flag{
		{Name: "secret-file", Arg: "FILE", Default: "", fromEnvironment: true,
			Usage: "the server's secret; default: the environment variable BOURSE_SECRET_FILE or BOURSE_SECRET"},
		{Name: "expires", Arg: "WHEN", Default: "",
			Usage: "a duration such as 720h, or a time such as 2030-01-31T00:00:00Z; default: never"},
	},
	More: `NAME identifies the client in bourse clients and in remote.ServerOptions.Authorize. The same secret, name and expiry always
give the same token. It is valid until it expires, for as long as the server has that secret.
`,
	target: targetNone,
	run:    printToken,
}

func printToken(c *call) error {
	expires := option[string](c, "expires")
	if err := c.operands(1, 1); err != nil {
		return err
	}
	secret, err := c.secret(secretSource)
	if err != nil {
		return err
	}
	if secret == "" {
		return fmt.Errorf("pass the server's secret in %v; bourse secret makes a new one", secretSource)
	}
	token, err := c.makeToken(secret, expires)
	if err != nil {
		return err
	}
	if mistake := credential.Mistake(secret); mistake != nil {
		c.note("warning: the secret in %s %v. The token is valid only at a server that has the same mistake",
			c.origin(secretSource), mistake)
	}
	return c.printLine("%s", token)
}

// makeToken returns the token that the command line asks for. expires is the value of -expires.
func (c *call) makeToken(secret, expires string) (string, error) {
	if !c.given("expires") {
		return remote.NewToken(secret, c.args[0])
	}
	at, err := time.Parse(time.RFC3339, expires)
	if d, notDuration := time.ParseDuration(expires); notDuration == nil {
		at = time.Now().Add(d)
	} else if err != nil {
		return "", fmt.Errorf("-expires is %.64q, want a duration such as 720h, or a time such as 2030-01-31T00:00:00Z", expires)
	}
	if !at.Truncate(time.Second).After(time.Now()) {
		return "", fmt.Errorf("-expires is %q, so the token would have expired already", expires)
	}
	return remote.NewExpiringToken(secret, c.args[0], at)
}

// tokenFromSecret returns a token for the secret that serve would take from this environment, or "" if there is none. A container without
// a shell cannot pass the output of bourse token to another command.
func (c *call) tokenFromSecret() (string, error) {
	server := c.program.newCall(c.console, Command{Name: c.name, Flags: SecretFlags}, nil)
	if err := server.parse(); err != nil {
		return "", err
	}
	secret, err := server.secret(secretSource)
	if err != nil {
		return "", errors.New(server.environment.explain(err.Error()))
	}
	if secret == "" {
		return "", nil
	}
	c.hasOwnToken = true
	return remote.NewToken(secret, "cli")
}

// ownTokenCure returns what to add to an error if the server has refused the token of tokenFromSecret, or else "". The user has never seen
// that token, nor its name.
func (c *call) ownTokenCure(err error) string {
	refusal, fromAPI := errors.AsType[*apiError](err)
	switch {
	case !c.hasOwnToken, !errors.Is(err, remote.ErrDenied) && !(fromAPI && refusal.Type == "denied"):
		return ""
	case !strings.Contains(err.Error(), `"cli"`) && !errors.Is(err, errMayNotListClients):
		return ". The CLI has made its token from BOURSE_SECRET_FILE or BOURSE_SECRET: set that to the server's secret"
	}
	return `. The CLI has made itself a token with the name "cli". If the server has -definitions, add an administrator "cli" with the ` +
		`permissions ".*" to that file, or set BOURSE_TOKEN to the output of bourse token USER, for a user of the file`
}

// tokenRereader returns a remote.Options.NewToken that reads the file of -token-file again, so that a long command outlasts its first
// token. The result is nil unless that is a regular file.
func (c *call) tokenRereader() func(context.Context) (string, error) {
	if !c.given(tokenSource.option) {
		return nil
	}
	name := option[string](c, tokenSource.option)
	if info, err := os.Stat(name); name == "-" || err != nil || !info.Mode().IsRegular() {
		return nil
	}
	return func(context.Context) (string, error) {
		content, err := c.input(name, maxCredentialBytes)
		return string(content), err
	}
}
