// Package mtls authenticates the connections between the nodes of a cluster by mutual TLS 1.3. A node has shared secrets, PEM files, or
// both. The package knows hosts and certificates, but nothing of Raft.
//
// The two sides agree on a credential through ALPN. The client offers one protocol name for each of its secrets, and then "bourse", which
// stands for PEM files. The server selects the first secret that it has too, and otherwise its PEM files. So a node with two credentials
// reaches nodes with either one, which is what a rolling restart needs.
//
// In TLS 1.3 a client finishes its handshake before the server has seen its certificate. So the server then sends a reply:
//
//	0  1  replyAccepted, replyOtherSecret or replyRefused
//	1  1  length of the text
//	2     text: why the certificate is refused
package mtls
