package pool

// commitPhase says how far the AckAndPublish of a handler is. That call can take longer than the ack deadline, for example if it sends a
// large message over a slow link, so AutoExtend continues until it returns. An extension that the queue refuses may then simply have come
// after the ack, and must not end the context with which the handler is waiting for the result.
type commitPhase byte

const (
	notCommitting commitPhase = iota
	committing
	committingUnextended // committing, and an extension has failed
	committed
)

// beginCommit is called before an AckAndPublish. h may be nil.
func (h *handlerContext) beginCommit() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.commit = committing
}

// endCommit is called with the result of that AckAndPublish. If the call has failed, so has an extension that was refused meanwhile.
func (h *handlerContext) endCommit(err error) {
	if h == nil {
		return
	}
	h.mu.Lock()
	unextended := h.commit == committingUnextended
	h.commit = committed
	if err != nil {
		h.commit = notCommitting
	}
	h.mu.Unlock()
	if err != nil && unextended {
		h.expire(0)
	}
}

func (h *handlerContext) isCommitting() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.commit == committing || h.commit == committingUnextended
}

// notExtended ends h because an extension has failed, unless the reason may be the handler's own ack.
func (h *handlerContext) notExtended() {
	if h.returnTime.granted() != 0 {
		return // h has not relied on that extension
	}
	h.mu.Lock()
	phase := h.commit
	if phase == committing {
		h.commit = committingUnextended
	}
	h.mu.Unlock()
	if phase == notCommitting {
		h.expire(0)
	}
}
