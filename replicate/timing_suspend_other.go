//go:build !linux

package replicate

import "time"

func suspended() time.Duration { return 0 }
