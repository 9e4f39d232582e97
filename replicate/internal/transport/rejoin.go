package transport

import (
	"context"
	"errors"
	"io"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

// RequestReadmission asks the member at an address to admit this node, which has lost its data. The frameReplace holds the deployment id
// and self. The answer holds the text of an error, and self with the groups that it was added to.
func (t *Transport) RequestReadmission(ctx context.Context, address string, self datadir.Owner) (datadir.Owner, error) {
	ctx, cancel := context.WithTimeout(ctx, t.env.Timing.Admission()+netTimeout)
	defer cancel()
	l, err := t.connect(ctx, address)
	if err != nil {
		return self, err
	}
	defer l.drop()
	if err := write(l.conn, l.out.encodeBytes(frameReplace, wire.AppendUint64(nil, t.env.DeploymentID), self.Encode())); err != nil {
		return self, err
	}
	_, body, err := l.out.read(l.conn)
	if errors.Is(err, io.EOF) {
		err = errors.New("no answer: it is of another cluster, or takes the certificate for another node's")
	}
	if err != nil {
		return self, err
	}
	r := wire.NewReader(body)
	if text := r.String(); text != "" {
		return self, errors.New(text)
	}
	self = datadir.DecodeOwner(&r)
	return self, r.Done()
}

// serveReadmission serves a frameReplace, and reports whether the request was valid.
func (c *Inbound) serveReadmission(body []byte) bool {
	t, p := c.t, c.acceptedConn
	r := wire.NewReader(body)
	cluster, other := r.Uint64(), datadir.DecodeOwner(&r)
	if r.Done() != nil || cluster != t.env.DeploymentID || !p.is(other.Node) || t.env.Cluster.NodeOf(other.Replica) != other.Node ||
		other.Node == t.env.NodeID || t.env.Handler == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(t.ctx, t.env.Timing.Admission())
	defer cancel()
	// Cancel the request when the connection ends, since an abandoned request must not undo the next one.
	t.serving.Go(func() {
		_, _ = p.conn.Read(make([]byte, 1))
		cancel()
	})
	var text string
	if c.hello == nil {
		text = peers.RefuseTooOld(other.Node, t.name(other.Node)).Text
	} else if err := t.env.Handler.Admit(ctx, &other); err != nil {
		text = err.Error()
	}
	_ = write(p.conn, p.in.encodeBytes(frameReplace, wire.AppendString(nil, text), other.Encode()))
	return true
}

// ErrOvertaken is the answer to a request for a replica id that the cluster has already removed. Only its text is transmitted.
var ErrOvertaken = errors.New("a later Replace has taken its place")
