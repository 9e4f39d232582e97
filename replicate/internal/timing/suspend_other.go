//go:build !linux

package timing

import "time"

func suspended() time.Duration { return 0 }
