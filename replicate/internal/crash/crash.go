package crash

// Exit ends the process with a panic, and does not return. It panics on a new goroutine, because Dragonboat and Pebble recover from
// panics on their own goroutines.
func Exit(err error) {
	go panic(err)
	select {}
}
