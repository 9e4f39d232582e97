package replicate

// signal leaves a token in c, unless one is there already. It never blocks.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// stopped reports whether a channel on which nothing is ever sent has been closed. A nil channel is never closed.
func stopped(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
