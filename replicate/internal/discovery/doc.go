// Package discovery finds the other nodes through Config.Join: to form a new cluster, to join an existing one, and to find members that
// have moved. Package membership has the rules by which empty nodes agree on a cluster.
//
// A new cluster forms only when every address answers, because a silent one may have the data of an existing cluster. A promise to a
// proposal is durable before any other node hears of it.
//
// The node runs Finder.Watch and Finder.CheckAdvertise on a goroutine each. A survey calls all addresses in parallel, and waits for those
// goroutines. A Finder has no state and no lock; the lock of an Arbiter is a leaf.
//
// # Files
//
//   - finder.go: the Finder, and what it needs from its node
//   - survey.go: calling all addresses that can be found
//   - dns.go: resolving an entry of Join to the addresses of its nodes
//   - form.go: forming a cluster, or asking one for admission
//   - watch.go: looking for moved members and for a second cluster, and checking the node's own address
//   - ownaddress.go: noticing that the machine has lost the address which the node has chosen
//   - arbiter.go: keeping the node's data from serving while another cluster has the same jobs
//   - filled.go: when a restored, recovered or imported directory becomes a cluster
package discovery
