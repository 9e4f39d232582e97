// Package availability tells whether a broker can serve a request now.
//
// On a broker from package remote, every call is a round trip. Without a server, Broker.Check blocks, and the methods that return no error,
// such as Stats, return empty results. The handlers use a Reader instead, so that they never present those as the broker's state.
package availability
