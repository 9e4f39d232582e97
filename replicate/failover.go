package replicate

// failover is the state of watchLeaders.
type failover struct{}

// lossReport is the part of a hello that says which members a node has lost.
type lossReport struct{}

func (n *Node) lossReport() lossReport { return lossReport{} }

// watchLeaders starts elections for the groups whose leader's process is gone, until Close.
func (n *Node) watchLeaders() {}
