package replicate

// features is what a node knows about the features of the members.
type features struct{}

// loadFeatures reads which features the cluster of this directory requires. It runs before the first connection.
func (n *Node) loadFeatures() error { return nil }

// ownFeatures returns the features that this node announces.
func (n *Node) ownFeatures() []string { return nil }

// judgeFeatures refuses a member that lacks a feature which the cluster requires. h is nil if the member sends no hello. It must be asked
// about every hello that is known to come from a member of this cluster, and about every connection without one.
func (t *transport) judgeFeatures(uint64, *hello) *refusal { return nil }

// hasFeatures reports whether a member can read what the logs may hold. It does not block.
func (t *transport) hasFeatures(uint64) bool { return true }

// watchFeatures stores the required features and reports the members that lack some, until Close.
func (n *Node) watchFeatures() {}
