// Package link carries frames between a client and a server, exactly once, over a series of connections. Each side keeps what it has sent
// until the other has acknowledged it, and sends the rest again on the next connection. So a short interruption is invisible to both, as
// long as both processes live.
//
// The bytes of one direction are a stream of frames:
//
//	length  4 bytes, little-endian: of the body
//	kind    1 byte
//	body
//
// Three kinds belong to the link itself:
//
//	0    an acknowledgement: the number of bytes received, as a uvarint
//	254  a mark, which is empty and asks for an acknowledgement at once
//	255  a piece: the next bytes of a larger frame, beginning with the header of that frame
//
// Nothing overtakes within the stream. So a link keeps the unacknowledged part of the stream short, and lets further frames wait in
// two lanes, from which they enter the stream by their Class. A large frame enters it piece by piece, with other frames in between. A new
// connection continues after the last whole piece.
//
// Files:
//   - link.go: the stream, its acknowledgements, and resuming it
//   - lanes.go: the frames that wait for the window, and their classes
//   - window.go: adapting the bytes in flight to the connection
//   - reader.go, pieces.go: parsing frames; putting a frame together from its pieces
//   - largebodies.go: sending bodies that the broker's budget may evict
//   - tls.go: batching the system calls of TLS
package link
