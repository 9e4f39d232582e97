package guard

import (
	"bytes"
	"fmt"
	"path"
	"runtime"
	"strings"
)

// Panicked returns the error text for a panic: what has happened, and where. It must be called by the deferred function that has recovered
// the panic. The place is that of the first panic, even if middleware has recovered and repeated it.
func Panicked(what string) string {
	var callers [256]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers[:])])
	place, panicking := "", false
	for more := true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		switch {
		case f.Function == "runtime.gopanic":
			panicking = true
		case panicking && !strings.HasPrefix(f.Function, "runtime.") && !strings.HasPrefix(f.Function, "internal/runtime/"):
			panicking = false
			place = fmt.Sprintf(" (%s at %s:%d)", path.Base(f.Function), path.Base(f.File), f.Line)
		}
	}
	return "panic: " + what + place
}

// Goroutine returns the ID of the calling goroutine, by which Stacks has its stack. It takes about a microsecond for each frame.
func Goroutine() uint64 {
	var header [40]byte
	return goroutineOf(header[:runtime.Stack(header[:], false)])
}

// goroutineOf returns the ID in a stack, which begins like "goroutine 17 [running]:".
func goroutineOf(stack []byte) (id uint64) {
	for _, c := range bytes.TrimPrefix(stack, []byte("goroutine ")) {
		if c < '0' || c > '9' {
			break
		}
		id = 10*id + uint64(c-'0')
	}
	return id
}

// maxStacksBytes limits the memory of Stacks. It suffices for some ten thousand goroutines.
const maxStacksBytes = 64 << 20

// Stacks returns the stacks of those goroutines whose IDs are keys of wanted. Go can only print all stacks, and stops the program for that.
func Stacks(wanted map[uint64]bool) map[uint64]string {
	var dump []byte
	for size := min(2048*runtime.NumGoroutine(), maxStacksBytes); ; size = min(4*size, maxStacksBytes) {
		dump = make([]byte, size)
		dump = dump[:runtime.Stack(dump, true)]
		if len(dump) < size || size == maxStacksBytes {
			break
		}
	}
	stacks := map[uint64]string{}
	for stack := range bytes.SplitSeq(dump, []byte("\n\n")) {
		if id := goroutineOf(stack); wanted[id] {
			stacks[id] = string(stack)
		}
	}
	return stacks
}

// BlockedAt returns the innermost place in a stack that is outside the standard library, such as "mail.send at send.go:17", or "".
func BlockedAt(stack string) string {
	lines := strings.Split(stack, "\n")
	for i := 1; i+1 < len(lines); i += 2 {
		function := lines[i][:max(strings.LastIndexByte(lines[i], '('), 0)]
		root, _, nested := strings.Cut(function, "/")
		if nested && strings.Contains(root, ".") || strings.HasPrefix(function, "main.") {
			file, _, _ := strings.Cut(strings.TrimSpace(lines[i+1]), " +0x")
			return path.Base(function) + " at " + path.Base(file)
		}
	}
	return ""
}
