// Package outbound bounds the memory of large message bodies that servers are sending to their clients.
//
// A server reserves room in the broker's Budget before it reads a large message. It then keeps the bytes as a Body, and copies them to the
// socket piece by piece. The budget works as a cache of the log: while others are waiting, it drops a body whose time slice is over, and
// the body is read again when its client takes the next piece. A client that is slow or has stopped reading therefore holds only one piece
// and need not be disconnected, and it does not lengthen the wait of other clients.
//
// No wait depends on the holder of a reservation, because every reservation expires even if it is never released. Budget.mu is a leaf lock,
// and the only goroutine is that of a timer. The package uses the system clock, as sockets do.
//
// Files:
//   - budget.go: reservations, their wait queues, and their expiry
//   - body.go: a body that is read again after it was dropped
//   - account.go: passing reservations and bodies between a server and the calls that read messages
package outbound
