// Package httplimit bounds the memory of the HTTP servers of a process, on all their ports together.
//
// A Limiter counts connections, the bytes of large requests, and those of responses. A request waits until there is room for it. The
// Limiter makes room by closing the connections whose clients have stalled, so that such clients cannot lock others out.
//
// Only a handler knows that it is about to build a large response, so it says that with Reserve. Health probes do not, and never wait.
//
//   - limiter.go: the limits, and what a server and a handler call
//   - account.go: the bytes that connections hold, and the wait for room
//   - conn.go: one connection, and its progress
//   - exchange.go: the body and the response of one request
//   - unsent_linux.go, unsent_other.go: the kernel's buffer for a stalled client
package httplimit
