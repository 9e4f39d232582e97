// Package availability tells whether a broker can serve a request now.
//
// On a broker from package remote, every call is a round trip. Without a server, a query blocks until its context ends. The handlers
// use a Reader, which limits that wait and keeps the error, so that they never present an empty result as the broker's state.
package availability
