package backend

// Querier looks at queues and changes nothing.
type Querier interface{}
