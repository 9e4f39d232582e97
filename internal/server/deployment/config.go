package deployment

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	"github.com/boursemq/bourse/internal/server/users"
)

// MaxFileBytes limits a definitions file.
const MaxFileBytes = admin.MaxDefinitionsBytes

// Guest says from where the user guest of a file may log in. The empty value is GuestOff.
type Guest string

// The values of -amqp-guest.
const (
	GuestOff   Guest = "off"
	GuestLocal Guest = "local"
	GuestAny   Guest = "any"
)

// Scope says which virtual hosts and users of a file a program serves.
type Scope struct {
	// Cluster serves only the main virtual host.
	Cluster bool
	// VHost is the main virtual host, which the clients of package remote get. The default is "/", and in a cluster the only one in use.
	VHost string
	Guest Guest
}

// Config is a definitions file that is known to be valid. It is immutable.
type Config struct {
	Digest string // the start of the SHA-256 of the file, in hex

	scope  Scope                      // with its VHost filled in
	vhosts map[string]*amqpdefs.VHost // those that are served
	notes  []string

	users     users.List // fileUsers and logins
	fileUsers users.List
	userNames map[string]bool   // see amqpdefs.File
	logins    map[string]string // the passwords of WithLogins
}

// Read parses and validates a file. It touches no data.
func Read(ctx context.Context, text []byte, scope Scope) (*Config, error) {
	file, err := amqpdefs.Parse(text, scope.Guest == GuestLocal || scope.Guest == GuestAny)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(text)
	if guest := file.Users[users.Guest]; guest != nil {
		guest.LocalOnly = scope.Guest != GuestAny
	}
	c := &Config{
		Digest: fmt.Sprintf("%x", sum[:6]), scope: scope, vhosts: file.VHosts, notes: file.Notes,
		users: file.Users, fileUsers: file.Users, userNames: file.UserNames,
	}
	if err := c.chooseVHost(); err != nil {
		return nil, err
	}
	return c, c.check(ctx)
}

// MainVHost returns the name of the main virtual host.
func (c *Config) MainVHost() string { return c.scope.VHost }

// VHostCount returns the number of virtual hosts that are served.
func (c *Config) VHostCount() int { return len(c.vhosts) }

func (c *Config) names() []string { return slices.Sorted(maps.Keys(c.vhosts)) }

// temporaryQueues names the queues that end with their consumer or with a restart of RabbitMQ. An export has them only because their
// subscribers were connected at that moment.
func (c *Config) temporaryQueues() (all []string) {
	for _, name := range c.names() {
		for _, q := range c.vhosts[name].Queues {
			if q.AutoDelete || !q.Durable {
				all = append(all, fmt.Sprintf("vhost %q, queue %q", name, q.Name))
			}
		}
	}
	return all
}

// chooseVHost fills in the main virtual host, and in a cluster removes the others.
func (c *Config) chooseVHost() error {
	inUse := slices.DeleteFunc(c.names(), func(name string) bool { return !c.inUse(name) })
	if c.scope.Cluster && c.scope.VHost == "" && len(inUse) > 0 {
		if len(inUse) > 1 {
			return fmt.Errorf("a cluster serves one virtual host, and the file has %s; choose one with -vhost", quoted(inUse))
		}
		c.scope.VHost = inUse[0]
	}
	c.scope.VHost = cmp.Or(c.scope.VHost, amqpdefs.DefaultVHost)
	main := c.vhosts[c.scope.VHost]
	if main == nil {
		return fmt.Errorf("the file has no virtual host %.255q, which this process serves; it has %s", c.scope.VHost, quoted(c.names()))
	}
	if !c.scope.Cluster {
		return nil
	}
	c.vhosts = map[string]*amqpdefs.VHost{main.Name: main}
	if others := slices.DeleteFunc(inUse, func(name string) bool { return name == main.Name }); len(others) > 0 {
		c.notes = append(c.notes, fmt.Sprintf("vhosts %s: left out: a cluster serves one virtual host, and this one serves %q",
			quoted(others), main.Name))
	}
	return nil
}

// inUse reports whether a virtual host has a topology or a user. Every export has "/", which is often unused.
func (c *Config) inUse(name string) bool {
	for _, u := range c.users {
		if _, connects := u.In(name); connects {
			return true
		}
	}
	v := c.vhosts[name]
	return len(v.Queues)+len(v.Exchanges) > 0
}

func quoted(names []string) string {
	const most = 20
	if len(names) > most {
		return fmt.Sprintf("%q and %d more", names[:most], len(names)-most)
	}
	return fmt.Sprintf("%q", names)
}

// check tries the topology of each virtual host on an empty broker in memory.
func (c *Config) check(ctx context.Context) (err error) {
	silent := slog.New(slog.DiscardHandler)
	empty, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Logger: silent})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, empty.Close()) }()
	server, err := amqp.NewServer(empty, amqp.Options{Login: amqp.Users(nil), Logger: silent}) // without a listener it needs no shutdown
	if err != nil {
		return err
	}
	for _, name := range c.names() {
		if err := amqpdefs.ListenerOf(server).Check(ctx, c.vhosts[name], nil, empty); err != nil {
			return inVHost(name, err)
		}
	}
	return nil
}

func inVHost(name string, err error) error {
	return &vhostError{name: name, err: err}
}

// vhostError names the virtual host of an error, without a second prefix "bourse: ".
type vhostError struct {
	name string
	err  error
}

func (e *vhostError) Unwrap() error { return e.err }

func (e *vhostError) Error() string {
	return fmt.Sprintf("virtual host %q: %s", e.name, strings.TrimPrefix(e.err.Error(), "bourse: "))
}

// maxLoggedNotes keeps a file with thousands of similar entries from flooding the log.
const maxLoggedNotes = 200

func logAll(log *slog.Logger, level slog.Level, message string, notes []string) {
	for _, note := range notes[:min(len(notes), maxLoggedNotes)] {
		log.Log(context.Background(), level, message, "detail", note)
	}
	if more := len(notes) - maxLoggedNotes; more > 0 {
		log.Log(context.Background(), level, message, "detail", fmt.Sprintf("%d more, which -log-level debug shows", more))
		for _, note := range notes[maxLoggedNotes:] {
			log.Debug(message, "detail", note)
		}
	}
}
