package backend

// Source attaches consumers to queues.
type Source interface{}
