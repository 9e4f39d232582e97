// Package outbound bounds the memory of large message bodies that servers are sending to their clients.
//
// A server reserves room in the broker's Budget before it reads a large message. It then keeps the bytes as a Body, and copies them to the
// socket piece by piece. The budget is a cache of the log: while others wait, it drops a body whose time slice is over, and the body is
// read again when its client takes the next piece. So a client that is slow, or has stopped reading, holds one piece and needs no
// disconnecting, and the others wait for a time that does not depend on it.
//
// No wait depends on the holder of a reservation: each one expires, also if it is never released. Budget.mu is a leaf lock, and the package
// has no goroutine but that of a timer. It runs on the system clock, as sockets do.
//
// Files:
//   - budget.go: reservations, the lines that wait for them, and their expiry
//   - body.go: a body that is read again after it was dropped
//   - account.go: passing reservations and bodies between a server and the calls that read messages
package outbound
