package remote

// DialResolving is Dial with a resolver in the place of the system's. Unlike Dial, it resolves names for Options.Dialer too.
var DialResolving = dialResolving
