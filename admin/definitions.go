package admin

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/boursemq/bourse"
)

// Limits of a definitions file. A larger one is refused as a whole, before it is decoded. So is one with more than 5,000,000 JSON
// values, 64 levels of nesting, 1,000 keys in an object, or 1 MiB in a string.
const (
	MaxDefinitionsBytes   = 64 << 20
	MaxDefinitionsEntries = 500_000 // in all top-level lists together, and in any one nested list
	MaxPolicies           = 10_000  // of the virtual host that is read
)

// Definitions is what one virtual host of a definitions file of RabbitMQ comes to.
type Definitions struct {
	VHost        string
	Declarations []bourse.Declaration // exchanges, then queues, then bindings
	Omissions    []Omission           // all in the file that the declarations lack, or have in another way
}

// Omission is something that has no counterpart on the other side.
type Omission struct {
	Kind    string `json:"kind"`              // such as "queue", "exchange", "binding", "policy" or "user"
	Name    string `json:"name,omitempty"`    // empty if it is about many
	Setting string `json:"setting,omitempty"` // the argument or field that it is about; empty: the whole thing
	Reason  string `json:"reason"`
}

// String returns one line without control characters.
func (o Omission) String() string {
	text := o.Kind
	if o.Name != "" {
		text += fmt.Sprintf(" %q", o.Name)
	}
	if o.Setting != "" {
		text += ", " + o.Setting
	}
	return strings.Map(rabbitPrintable, text+": "+o.Reason)
}

// ReadDefinitions converts one virtual host of a file that RabbitMQ has exported, and declares nothing. If vhost is
// empty it takes the only one that has queues, exchanges or bindings. The file is JSON in UTF-8 or UTF-16, and may have
// comments and trailing commas. The response of GET /definitions is accepted too.
//
// Policies and operator policies are applied to the queues and exchanges of the file as RabbitMQ applies them. What has
// no counterpart is left out or replaced by the nearest setting, and is listed in Omissions. Passwords, their hashes and
// the addresses of shovels are never part of the result. Beyond 16 MiB of omissions, the rest are only counted by kind.
//
// Errors: those of r, and a *bourse.InvalidError that names the place in the file, or "vhost".
func ReadDefinitions(r io.Reader, vhost string) (Definitions, error) {
	f, err := rabbitRead(r)
	if err != nil {
		return Definitions{}, err
	}
	return f.convert(vhost, rabbitTarget{})
}

// ImportDefinitions declares in b what ReadDefinitions returns, all of it or nothing. What b has already must be equal,
// so the same file can be imported at every start. Unlike ReadDefinitions, it also imports the bindings whose ends are in b
// and not in the file. Errors are those of ReadDefinitions and of Broker.Declare.
func ImportDefinitions(ctx context.Context, b *bourse.Broker, r io.Reader, vhost string) (Definitions, error) {
	d, err := rabbitReadFor(b, r, vhost)
	if err == nil && len(d.Declarations) > 0 {
		err = b.Declare(ctx, d.Declarations...)
	}
	if err != nil {
		return Definitions{}, err
	}
	return d, nil
}

// rabbitReadFor is ReadDefinitions for b, which may be a node of a cluster.
func rabbitReadFor(b *bourse.Broker, r io.Reader, vhost string) (Definitions, error) {
	f, err := rabbitRead(r)
	if err != nil {
		return Definitions{}, err
	}
	return f.convert(vhost, newRabbitTarget(b))
}

// ExportDefinitions is WriteDefinitions for all that is declared in b.
func ExportDefinitions(b *bourse.Broker, w io.Writer, vhost string) ([]Omission, error) {
	return WriteDefinitions(w, vhost, b.Declarations()...)
}
