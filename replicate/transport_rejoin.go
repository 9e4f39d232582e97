package replicate

import (
	"context"
	"errors"
	"io"

	"github.com/boursemq/bourse/internal/wire"
)

// ask sends a frameReplace: the number of the cluster, and self. The answer has the text of an error, and self with its groups.
func (t *transport) ask(ctx context.Context, address string, self owner) (owner, error) {
	ctx, cancel := context.WithTimeout(ctx, t.env.Timing.admitLimit()+netPatience)
	defer cancel()
	l, err := t.connect(ctx, address)
	if err != nil {
		return self, err
	}
	defer l.drop()
	if err := write(l.conn, l.out.encodeBytes(frameReplace, wire.AppendUint64(nil, t.env.DeploymentID), self.encode())); err != nil {
		return self, err
	}
	_, body, err := l.out.read(l.conn)
	if errors.Is(err, io.EOF) {
		err = errors.New("no answer: it runs an earlier release, is of another cluster, or takes the certificate for another node's")
	}
	if err != nil {
		return self, err
	}
	r := wire.NewReader(body)
	if text := r.String(); text != "" {
		return self, errors.New(text)
	}
	self = decodeOwner(&r)
	return self, r.Done()
}

// answer serves a frameReplace, and reports whether that was in order.
func (t *transport) answer(p *peer, body []byte) bool {
	r := wire.NewReader(body)
	cluster, other := r.Uint64(), decodeOwner(&r)
	if r.Done() != nil || cluster != t.env.DeploymentID || !p.is(other.node) || t.env.Cluster.nodeOf(other.replica) != other.node ||
		other.node == t.env.NodeID || t.env.Handler == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(t.over, t.env.Timing.admitLimit())
	defer cancel()
	t.serving.Go(func() { // ends with the connection. A request that was given up must not undo the next one.
		_, _ = p.conn.Read(make([]byte, 1))
		cancel()
	})
	var text string
	if err := t.env.Handler.admit(ctx, &other); err != nil {
		text = err.Error()
	}
	_ = write(p.conn, p.in.encodeBytes(frameReplace, wire.AppendString(nil, text), other.encode()))
	return true
}

// errOvertaken is the answer to a request for a replica id that the cluster has removed again. Only its text travels.
var errOvertaken = errors.New("a later Replace has taken its place")
