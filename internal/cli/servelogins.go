package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/internal/server/basicauth"
)

// followCredential returns the content of s as credential does. If that comes from a file, reloads passes each later content to apply.
func (c *call) followCredential(reloads *reloader, s credentialSource, apply func(ctx context.Context, text string) error) (string, error) {
	if !c.given(s.option) {
		return c.credential(s)
	}
	files := []string{option[string](c, s.option)}
	var inUse string
	inUseFrom := statFiles(files)[0]
	reloads.add(reloadable{what: "-" + s.option, files: files, maxBytes: maxCredentialBytes,
		apply: func(ctx context.Context, contents [][]byte) error {
			text := string(contents[0])
			from := statFiles(files)[0]
			// Half of a password is a password too, so only the missing line end shows that a write has stopped.
			if os.SameFile(from, inUseFrom) && endsLine(inUse) && !endsLine(text) {
				return errors.New("the file was overwritten and no longer ends with a newline, so it may be incomplete; add the newline")
			}
			if err := apply(ctx, text); err != nil {
				return err
			}
			inUse = text
			inUseFrom = from
			return nil
		}})
	inUse, err := c.credential(s)
	return inUse, err
}

// endsLine ignores the second byte of a character in UTF-16.
func endsLine(text string) bool { return strings.HasSuffix(strings.TrimSuffix(text, "\x00"), "\n") }

// reportChangedSecret makes reloads log that a new secret in the file of s needs a restart. The keys of all connections and tokens are
// derived from the secret, and a rotation must reach the nodes of a cluster in a certain order.
func (c *call) reportChangedSecret(reloads *reloader, s credentialSource) {
	if !c.given(s.option) {
		return
	}
	files := []string{option[string](c, s.option)}
	reloads.add(reloadable{what: "-" + s.option, files: files, maxBytes: maxCredentialBytes,
		apply: func(_ context.Context, contents [][]byte) error {
			inUse, used := c.credentials[s]
			if used && credential.SecretInFile(string(contents[0])) != credential.SecretInFile(inUse) {
				return errors.New("the secret has changed, which needs a restart; to rotate it, keep the old one as the previous secret")
			}
			return nil
		}})
}

// uiLogin is the login of the web UI. It is safe for concurrent use.
type uiLogin struct {
	origin string // for errors
	digest atomic.Pointer[basicauth.Digest]
}

func (l *uiLogin) set(_ context.Context, text string) error {
	logins, err := credential.Logins(text)
	if err != nil {
		return fmt.Errorf("%s must hold one line USER:PASSWORD, but %w", l.origin, err)
	}
	if len(logins) != 1 {
		return fmt.Errorf("%s must hold one line USER:PASSWORD, and has %d", l.origin, len(logins))
	}
	l.digest.Store(new(basicauth.DigestOf(logins[0].User + ":" + logins[0].Password)))
	return nil
}

func (l *uiLogin) admits(user, password string) bool {
	return l.digest.Load().Matches(user + ":" + password)
}

// amqpLogins are the logins of the AMQP listener. They are safe for concurrent use.
type amqpLogins struct {
	origin  string // for errors
	current atomic.Pointer[amqpUsers]
}

type amqpUsers struct {
	passwords map[string]string
	login     func(context.Context, amqp.Credentials) (amqp.Access, error)
}

// passwordsIn parses the logins of AMQP clients. origin is for errors.
func passwordsIn(text, origin string) (map[string]string, error) {
	logins, err := credential.Logins(text)
	if bad, ok := errors.AsType[*credential.LoginError](err); ok {
		return nil, fmt.Errorf("login %d in %s %s", bad.Number, origin, bad.Reason)
	}
	passwords := map[string]string{}
	for _, login := range logins {
		passwords[login.User] = login.Password
	}
	return passwords, nil
}

func (l *amqpLogins) set(text string) error {
	passwords, err := passwordsIn(text, l.origin)
	if err != nil {
		return err
	}
	if len(passwords) == 0 {
		return fmt.Errorf("-amqp needs lines of USER:PASSWORD in %v", amqpLoginsSource)
	}
	l.current.Store(&amqpUsers{passwords: passwords, login: amqp.Users(passwords)})
	return nil
}

// login is an amqp.Options.Login.
func (l *amqpLogins) login(ctx context.Context, c amqp.Credentials) (amqp.Access, error) {
	return l.current.Load().login(ctx, c)
}

// amqpHandshakeSeconds is more than the time that package amqp allows for a handshake.
const amqpHandshakeSeconds = 15

// replace sets the logins of a running server, and closes the connections of the users that are gone. As in RabbitMQ, a new password closes
// none.
func (l *amqpLogins) replace(ctx context.Context, text string, server *amqp.Server, log *slog.Logger) error {
	before := l.current.Load().passwords
	if err := l.set(text); err != nil {
		return err
	}
	dropped := map[string]bool{}
	drop := func() {
		now := l.current.Load().passwords
		for _, c := range server.Connections() {
			if before[c.User] != "" && now[c.User] == "" && !dropped[c.Name] && server.Drop(c.Name) == nil {
				dropped[c.Name] = true
				log.Info("closed an AMQP connection, since its login was removed", "user", c.User, "connection", c.Name)
			}
		}
	}
	drop()
	// A client whose password was accepted just before is not listed until its handshake ends.
	go func() { // ends with ctx at the latest; nothing waits for it
		for i := 0; i < amqpHandshakeSeconds && pause(ctx, time.Second); i++ {
			drop()
		}
	}()
	return nil
}
