package outbound

import (
	"bytes"
	"context"
	"errors"
	"slices"
)

// Account collects the reservations of one call that reads messages, and the large bodies that it has read. A server passes it in the
// context of the call, claims the bodies that it is going to send, and releases the account. A call without an account reserves nothing:
// its caller is in this process, and decides for itself how many messages it holds.
//
// The zero value is ready for use, and a nil Account does nothing. It is for one goroutine at a time.
type Account struct {
	// Copies is how many copies of a body the server makes before it releases the account.
	Copies int64

	reservations []*Reservation
	noted        []noted
}

// noted is a large body that has not been claimed.
type noted struct {
	budget *Budget
	data   []byte
	reload Reload
}

type accountKey struct{}

// WithAccount returns a context that carries a, which may be nil.
func WithAccount(ctx context.Context, a *Account) context.Context {
	return context.WithValue(ctx, accountKey{}, a)
}

// AccountOf returns the account of ctx, or nil.
func AccountOf(ctx context.Context) *Account {
	a, _ := ctx.Value(accountKey{}).(*Account)
	return a
}

// ErrFull means that a call has to make do with the messages that it has already read.
var ErrFull = errors.New("no room for another large message")

// Reserve waits until a message of that size may be read. Only the first reservation of an account waits, since calls that waited while
// holding reservations could block each other. The error is ErrFull or that of ctx.
func (a *Account) Reserve(ctx context.Context, b *Budget, size uint32) error {
	if a == nil || size < Large {
		return nil
	}
	bytes := int64(size) * (1 + a.Copies)
	r := b.TryReserve(bytes)
	if r == nil && len(a.reservations) > 0 {
		return ErrFull
	}
	if r == nil {
		var err error
		r, err = b.Reserve(ctx, bytes)
		if err != nil {
			return err
		}
	}
	a.reservations = append(a.reservations, r)
	return nil
}

// Note makes a body that the call has read available to Claim, if it is large.
func (a *Account) Note(b *Budget, body []byte, reload Reload) {
	if a != nil && len(body) >= Large {
		a.noted = append(a.noted, noted{budget: b, data: body, reload: reload})
	}
}

func (a *Account) find(body []byte) int {
	if a == nil || len(body) < Large {
		return -1
	}
	return slices.IndexFunc(a.noted, func(n noted) bool { return &n.data[0] == &body[0] })
}

// Claim returns a Body that replaces the body of a message that the call has returned. It returns nil if the caller must keep the bytes
// itself, because the body is small or comes from a broker in another process.
func (a *Account) Claim(body []byte) *Body {
	i := a.find(body)
	if i < 0 {
		return nil
	}
	n := a.noted[i]
	a.noted = slices.Delete(a.noted, i, i+1)
	return n.budget.Keep(n.data, n.reload)
}

// Arrange tells Split which bodies the result has and in which order, if that is not the order in which they were read.
func (a *Account) Arrange(bodies [][]byte) {
	var arranged []noted
	for _, body := range bodies {
		if i := a.find(body); i >= 0 {
			arranged = append(arranged, a.noted[i])
		}
	}
	if a != nil {
		a.noted = arranged
	}
}

// Part is a large body within an encoding, and the bytes from there to the next one.
type Part struct {
	Body  *Body
	After []byte
}

// Split claims the bodies that occur in the encoded result of the call. head and the parts together are the same bytes as encoded, and
// share no memory with it unless there are no parts. It finds a body by its content, so it works for any encoding that leaves bytes as they
// are. A match in another place than the body's own is as good, since it has the same bytes.
func (a *Account) Split(encoded []byte) (head []byte, parts []Part) {
	rest, gap := encoded, &head
	parts = make([]Part, 0, len(a.noted)) // It never grows, so gap stays valid.
	for _, n := range a.noted {
		before, after, found := bytes.Cut(rest, n.data)
		if !found {
			continue
		}
		*gap = bytes.Clone(before)
		parts = append(parts, Part{Body: n.budget.Keep(n.data, n.reload)})
		rest = after
		gap = &parts[len(parts)-1].After
	}
	a.noted = nil
	if len(parts) == 0 {
		return encoded, nil
	}
	*gap = bytes.Clone(rest)
	return head, parts
}

// Release ends the reservations, and forgets the bodies that were not claimed. The account can be used again.
func (a *Account) Release() {
	if a == nil || len(a.reservations)+len(a.noted) == 0 {
		return
	}
	for _, r := range a.reservations {
		r.Release()
	}
	a.reservations = nil
	a.noted = nil
}
