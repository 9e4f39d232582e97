package replicate

// health is the state of watchHealth.
type health struct{}

// progressReport is the part of a hello that says how far a node has caught up.
type progressReport struct{}

func (n *Node) progressReport() progressReport { return progressReport{} }

// watchHealth raises and clears the problems that follow from the state of the members, until Close.
func (n *Node) watchHealth() {}
