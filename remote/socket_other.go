//go:build !unix

package remote

import "os"

// grantLikeLock does nothing here: the socket inherits the access list of its directory.
func grantLikeLock(*os.Root) error { return nil }
