package amqp

const heartbeatFrame = "\x08\x00\x00\x00\x00\x00\x00\xce"

// sendHeartbeat sends a heartbeat if nothing else was sent since its last call. It schedules itself again after half the heartbeat
// interval.
func (c *connection) sendHeartbeat() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.heartbeat == 0 || c.ctx.Err() != nil {
		return
	}
	if c.out.queued == c.out.lastHeartbeat {
		c.out.appendRawLocked(heartbeatFrame)
	}
	c.stopHeartbeat = c.timers.after(c.heartbeat/2, c.sendHeartbeat)
	c.out.lastHeartbeat = c.out.queued
}

// timedReader reads the socket with the heartbeat timeout. The deadline restarts with each read, so that time in which the server was not
// reading does not count against the client.
type timedReader struct{ c *connection }

func (r timedReader) Read(b []byte) (int, error) {
	if c := r.c; c.heartbeat > 0 {
		_ = c.socket.SetReadDeadline(c.timers.now().Add(missedHeartbeats * c.heartbeat)) // if the socket is closed, Read says so
	}
	n, err := r.c.socket.Read(b)
	r.c.received += int64(n)
	return n, err
}

// probe sends a heartbeat to a blocked client. A blocked reader cannot notice that the client has gone, but a write fails.
func (c *connection) probe() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.blocked && !c.closing {
		c.out.appendRawLocked(heartbeatFrame)
	}
}
