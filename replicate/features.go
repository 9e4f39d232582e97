package replicate

// ownFeatures returns the features that this node announces.
func (n *Node) ownFeatures() []string { return nil }
