package backend

// Proposer changes queues and declarations.
type Proposer interface{}
