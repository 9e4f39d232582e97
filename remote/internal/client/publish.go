package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// sender issues the stamps by which queues deduplicate resent publishes. floor is the oldest sequence number that is still unanswered.
// Client.mu guards it.
type sender struct {
	id       uint64
	floor    uint64
	answered []bool // for each sequence number from floor on
	ids      backend.IDSource

	transient bool // it has stamped a transient message
}

// keepFloorsLocked is called before the first publish of a new session. A node may confirm a transient message before it has stored it.
// If a higher floor reached its queue first, through another node, the queue would drop that message as a late copy.
func (c *Client) keepFloorsLocked() {
	if c.sender != nil && c.sender.transient {
		c.sender = nil
	}
	for _, r := range c.requests {
		if r.sender != nil && r.sender.transient {
			r.lowerFloor()
		}
	}
}

// lowerFloor gives r the lowest floor that is valid for all its stamps.
func (r *request) lowerFloor() {
	end := r.stamp.Seq + uint64(r.stamps)
	r.stamp.Floor = max(end, model.MaxStampSpan) - model.MaxStampSpan
}

// stampLocked gives r n consecutive stamps, and returns the first with a generated id. A blocked publish keeps the floor from advancing,
// and queues must remember every stamp above the floor. So after half of model.MaxStampSpan the client continues as a new sender.
func (c *Client) stampLocked(r *request, n int) model.MessageID {
	if c.sender == nil || len(c.sender.answered) > model.MaxStampSpan/2 {
		var id [8]byte
		_, _ = rand.Read(id[:]) // it never fails
		c.sender = &sender{id: binary.LittleEndian.Uint64(id[:]), floor: 1}
	}
	s := c.sender
	s.transient = s.transient || r.message.Transient
	r.sender = s
	r.stamps = n
	r.stamp = model.Stamp{Sender: s.id, Seq: s.floor + uint64(len(s.answered)), Floor: s.floor}
	s.answered = append(s.answered, make([]bool, n)...)
	id := s.ids.Next()
	id.Stamp = &r.stamp
	return id
}

func (r *request) releaseStamps() {
	s := r.sender
	if s == nil {
		return
	}
	r.sender = nil
	for i := range uint64(r.stamps) {
		s.answered[r.stamp.Seq+i-s.floor] = true
	}
	for len(s.answered) > 0 && s.answered[0] {
		s.floor = s.floor + 1
		s.answered = s.answered[1:]
	}
}

// start validates the message of r and submits it. After an error r gets no outcome.
func (c *Client) start(ctx context.Context, r *request) error {
	m := &r.message
	err := m.Check(int(c.maxBodyBytes.Load()), c.Clock)
	if err == nil && len(m.Exchange) > route.MaxNameBytes {
		err = engine.ErrNoExchange
	}
	err = cmp.Or(err, ctx.Err())
	if err == nil {
		r.payload = codec.EncodeHeaders(m.Headers)
		r.class = publishing
		r.bytes = protocol.PublishBytes(m, r.payload)
		err = c.submit(ctx, r)
	}
	if err != nil {
		return backend.PublishError(m, err)
	}
	return nil
}

func (c *Client) Publish(ctx context.Context, m model.Message) (model.MessageID, error) {
	ctx = c.guard.Shield(ctx)
	w := make(waiter, 1)
	r := &request{message: m, done: w}
	if err := c.start(ctx, r); err != nil {
		return model.MessageID{}, err
	}
	got, known := await(ctx, c, w, r)
	if !known {
		got.err = c.unknownOutcome(ctx, &m)
	}
	return model.MessageID{Instance: r.made.Instance, Number: r.made.Number}, got.err
}

func (c *Client) unknownOutcome(ctx context.Context, m *model.Message) error {
	return backend.PublishError(m, backend.UnknownOutcome(c.Explain(ctx.Err())))
}

// asyncPublish is the request and the outcome of a PublishAsync.
type asyncPublish struct {
	request
	confirm backend.Confirm
}

// keep copies m, because it may have to be sent after the call has returned: in the next session, or once more. The headers need no copy,
// since start encodes them.
func (p *asyncPublish) keep(m *model.Message) {
	p.message = *m
	p.message.Headers = nil
	p.message.Body = nil
	p.message.CloneContent()
	p.message.Headers = m.Headers
	p.message.Body = copyBody(m.Body)
}

func (p *asyncPublish) answered(_ *request, _ []byte, err error) {
	// Free the message, since the caller may keep the Confirm.
	releaseBody(p.message.Body)
	p.message = model.Message{}
	p.payload = nil
	p.confirm.Resolve(err)
}

func (c *Client) PublishAsync(ctx context.Context, m model.Message) *backend.Confirm {
	return c.publishAsync(ctx, &m, false)
}

func (c *Client) TryPublish(ctx context.Context, m model.Message) *backend.Confirm {
	return c.publishAsync(ctx, &m, true)
}

// AwaitRoom waits for room in the budget of publishes, and then at the server. It asks the server even if ctx has ended, because only the
// server knows why there is no room.
func (c *Client) AwaitRoom(ctx context.Context) error {
	ctx = c.guard.Shield(ctx)
	fits := c.awaitBudget(ctx)
	w := make(waiter, 1)
	r := newCall(protocol.AwaitRoom, protocol.None{})
	r.class = watching
	r.query = true
	r.done = w
	if err := c.submit(ctx, r); err != nil {
		return err
	}
	got, known := chans.Await(ctx, w)
	if !known && c.abandon(r, ctx.Err()) {
		got, known = awaitCancelled(w)
	}
	if !known || got.err == nil && !fits {
		return c.Explain(ctx.Err())
	}
	return got.err
}

// awaitBudget waits for room in the budget of publishes, and returns false if ctx ends first.
func (c *Client) awaitBudget(ctx context.Context) bool {
	for {
		c.mu.Lock()
		fits, room := below(c.budgets[publishing], 2), c.roomLocked()
		c.mu.Unlock()
		if fits {
			return true
		}
		if _, changed := chans.Await(ctx, room); !changed { // Close fails all requests, which makes room
			return false
		}
	}
}

func (c *Client) publishAsync(ctx context.Context, m *model.Message, nonBlocking bool) *backend.Confirm {
	p := new(asyncPublish)
	p.done = p
	p.keep(m)
	p.nonBlocking = nonBlocking
	if err := c.start(c.guard.Shield(ctx), &p.request); err != nil {
		p.answered(nil, nil, err)
	}
	return &p.confirm
}

// batchItem is one message of a PublishBatch.
type batchItem struct {
	request
	accepted model.Acceptance // written before outcome
	outcome  atomic.Pointer[error]
	left     *atomic.Int64
	all      chan struct{} // closed when left is 0
}

func (p *batchItem) answered(_ *request, result []byte, err error) {
	p.accepted = model.DecodeAcceptance(result)
	p.outcome.Store(&err)
	if p.left.Add(-1) == 0 {
		close(p.all)
	}
}

func (c *Client) PublishBatch(ctx context.Context, ms []model.Message) []error {
	if _, errs := c.publishBatch(ctx, ms, nil); cmp.Or(errs...) != nil {
		return errs
	}
	return nil
}

func (c *Client) Submit(ctx context.Context, ms []model.Message) []backend.Submitted {
	items, errs := c.publishBatch(ctx, ms, backend.RowStampsIn(ctx))
	all := make([]backend.Submitted, len(ms))
	for i := range all {
		p := &items[i]
		all[i] = backend.Submitted{Made: model.MessageID{Instance: p.made.Instance, Number: p.made.Number}, Err: errs[i]}
		if errs[i] == nil { // only an item that has its outcome may be read
			all[i].Acceptance = p.accepted
		}
	}
	return all
}

func (c *Client) publishBatch(ctx context.Context, ms []model.Message, rows []model.Stamp) ([]batchItem, []error) {
	ctx = c.guard.Shield(ctx)
	items, started := make([]batchItem, len(ms)), make([]*request, 0, len(ms))
	left, all := new(atomic.Int64), make(chan struct{})
	left.Store(int64(len(ms)))
	for i := range items {
		p := &items[i]
		p.done = p
		p.message = ms[i]
		p.left = left
		p.all = all
		if rows != nil {
			p.stamp = rows[i]
			p.made = backend.NewMessageID()
			p.made.Stamp = &p.stamp
		}
		if err := c.start(ctx, &p.request); err != nil {
			p.answered(nil, nil, err)
		} else {
			started = append(started, &p.request)
		}
	}
	await(ctx, c, all, started...)
	errs := make([]error, len(ms))
	for i := range items {
		if told := items[i].outcome.Load(); told != nil {
			errs[i] = *told
		} else {
			errs[i] = c.unknownOutcome(ctx, &ms[i])
		}
	}
	return items, errs
}

func (c *Client) PublishAtomic(ctx context.Context, ms []model.Message) error {
	return c.RelayAtomic(ctx, ms, model.MessageID{})
}

func (c *Client) RelayAtomic(ctx context.Context, ms []model.Message, first model.MessageID) error {
	if _, err := backend.CheckAtomic(ms, int(c.maxBodyBytes.Load()), c.Clock); err != nil {
		return err
	}
	rows := backend.RowStampsIn(ctx)
	r := &request{class: publishing, call: protocol.PublishAtomic.Name, made: first, hasRows: rows != nil}
	if first.Stamp == nil {
		c.mu.Lock()
		r.made = c.stampLocked(r, len(ms))
		if r.sender.transient {
			r.lowerFloor() // keepFloorsLocked cannot change the payload
		}
		c.mu.Unlock()
		ms = backend.WithGeneratedIDs(ms, r.made)
		defer func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			if r.id == 0 { // it was not submitted
				r.releaseStamps()
			}
		}()
	}
	r.payload = codec.Append(nil, protocol.Transaction{Messages: ms, First: r.made, Rows: rows})
	r.bytes = len(r.payload)
	return errorOf(exchange[protocol.None](ctx, c, r, nil))
}

// withoutRows returns a transaction for a server that would refuse the stamps of rows.
func withoutRows(payload []byte) []byte {
	tx, err := codec.DecodeArguments[protocol.Transaction](payload)
	if err != nil { // the server reports it
		return payload
	}
	tx.Rows = nil
	return codec.Append(nil, tx)
}

func (c *Client) BodyLimit() int { return int(c.maxBodyBytes.Load()) }

func (c *Client) CanRelay(ctx context.Context) (maxBodyBytes int, err error) {
	err = c.Await(ctx, false)
	return int(c.maxBodyBytes.Load()), err
}

// relayedPublish is a publish that this process forwards for one of its own clients. It keeps that client's stamp.
type relayedPublish struct {
	request
	c  *Client
	to backend.Outcome
}

func (p *relayedPublish) answered(_ *request, result []byte, err error) {
	p.to.Published(model.DecodeAcceptance(result), err)
}

func (p *relayedPublish) Abandon(why error) { p.c.abandon(&p.request, why) }

func (c *Client) Relay(ctx context.Context, m model.Message, id model.MessageID, _ bool, done backend.Outcome) backend.Abandoner {
	p := &relayedPublish{c: c, to: done}
	p.done = p
	p.message = m
	p.stamp = *id.Stamp
	p.made = model.MessageID{Instance: id.Instance, Number: id.Number, Stamp: &p.stamp}
	if err := c.start(ctx, &p.request); err != nil {
		done.Published(model.Acceptance{}, err)
	}
	return p
}
