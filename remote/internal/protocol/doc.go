// Package protocol defines what a client and a server say to each other, in the frames of package link. It does no I/O.
//
// A connection begins with a Hello and a Welcome. After that, publishes, deliveries and the commands of consumers have fixed binary
// layouts, because they are sent for every message. Everything else is a call from a fixed list, whose arguments and result package codec
// encodes. A client never sends a command of the state machine.
//
// Old and new releases must work together in both directions. So a fixed layout never changes: a new layout gets a new frame kind, which a
// side sends only if the other has announced it as a feature. A call or a field may be added, but not renamed or given another type;
// testdata/schema.txt guards that, also for the types of other packages that calls carry. A client ignores unknown fields of a result. A
// server refuses unknown fields of arguments with ErrUnsupported, since it would otherwise ignore an option.
//
// Files:
//   - frames.go: frame kinds, limits, the handshake and the end of a session
//   - features.go: what each side announces in the handshake, and which peers it refuses
//   - calls.go: the list of calls
//   - groupstats.go, groupcontrol.go: the calls for the statistics of message groups; for their pauses and limits
//   - flows.go: the calls of package flow
//   - messages.go: publishes and deliveries
//   - consumers.go: the commands of consumers, their events and their state
//   - handlers.go: the requests of handlers, which pass the limits
//   - pieces.go: which frames overtake large messages
//   - leases.go: the calls of consumers that outlive their session
//   - errors.go: the errors that package remote adds
package protocol
