package group

import "slices"

// The broker finds the methods of this file by their names. It decides by them when consumers cannot use their group any more.

// InTouchWith reports whether messages pass in both directions between this node and another. Each node sends on the connections that it
// has dialed, so the other one must reach this node too.
func (l *Log) InTouchWith(node uint64) bool {
	view := l.env.Peers.View(node)
	hello := view.AcceptedHello()
	return view.Exchanges() && (hello == nil || slices.Contains(hello.Progress.Reaches, l.env.NodeID))
}

// OthersHaveLeases reports whether the broker of a member that this node reaches has a lease.
func (l *Log) OthersHaveLeases() bool {
	return slices.ContainsFunc(l.env.Cluster.Others(), func(node uint64) bool {
		hello := l.env.Peers.View(node).AcceptedHello()
		return hello != nil && hello.Leased
	})
}
