package embedded

import (
	"cmp"

	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// PublishAsync returns before its message has an answer, and the caller may then reuse the body. But a full or deleted queue makes the
// broker propose the message again. Copying each message for that case would slow down all the others. So a publication borrows the
// caller's memory until the log has encoded it, and if the command is refused, it reads the message back from that command.

// Refused is an optional method of logapi.Proposal.
func (p *publication) Refused(cmd []byte) {
	if !p.borrowed {
		return
	}
	p.borrowed = false
	var stored model.Message
	_, err := payload.ReadStored(nil, cmd, 0, 0, &stored)
	invariant.Check(err == nil, "decode a refused publish: %v", err)
	p.message.Timeout = cmp.Or(stored.Timeout, p.message.Timeout) // decoding takes it out of the headers
	p.message.ShareContent(&stored)
}

// own copies what p has borrowed. It must be called before PublishAsync returns.
func (p *publication) own() {
	if p.borrowed {
		p.borrowed = false
		p.message.CloneContent()
	}
}

// ownUnlessShown is own for a publication whose log would not show it the refused command.
func (p *publication) ownUnlessShown(r *replica.Replica) {
	if r.Log.Owner != nil {
		p.own()
	}
}
