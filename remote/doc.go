// Package remote lets a process use a broker that runs in another process, through the same *bourse.Broker. Kinds, Work, Status, package
// admin and traces work unchanged. It needs only the standard library, so a worker does not link Dragonboat, the Raft library, even if its
// servers are a cluster.
//
// Processes on one host share a directory, as they would an SQLite database:
//
//	b, err := remote.Share(ctx, bourse.Options{Dir: "data"})
//
// Across hosts, a process that has a broker serves it, and the others dial it with a token from NewToken:
//
//	srv, err := remote.NewServer(b, remote.ServerOptions{Secret: secret})
//	err = srv.Serve(listener) // until srv.Shutdown or b.Close
//
//	b, err := remote.Dial(ctx, "jobs.internal:7001", remote.Options{Token: token})
//
// # When a connection or a server is lost
//
// Calls wait for a server until their context ends, and are sent again if necessary. A resent publish is stored once, unless its queue was
// deleted and declared again meanwhile. A short interruption affects nothing else, even if the server restarts or the client moves to
// another node. If it lasts for more than about half of ServerOptions.Lease, the contexts of the running handlers are cancelled, their acks
// are refused, and their jobs are requeued. Work then subscribes again, while a Subscription ends with ErrDisconnected.
//
// docs/remote.md describes deployment, permissions, limits, and the few differences from a broker in the same process.
package remote
