package guard

import "runtime"

// Panics returns how many panics are running deferred calls on this goroutine. Unlike recover, it works at any depth below the deferred
// call, and lets the panic go on.
func Panics() (n int) {
	var callers [64]uintptr
	for skip := 1; ; skip += len(callers) {
		found := runtime.Callers(skip, callers[:])
		for _, pc := range callers[:found] {
			if f := runtime.FuncForPC(pc - 1); f != nil && f.Name() == "runtime.gopanic" {
				n++
			}
		}
		if found < len(callers) {
			return n
		}
	}
}
