package cli

import (
	"fmt"
	"io"
	"os"
)

// input reads a file, or the standard input if its name is -.
func (c *call) input(name string, most int64) ([]byte, error) {
	type result struct {
		text []byte
		err  error
	}
	done, tooLong := make(chan result, 1), fmt.Errorf("the input has more than %d bytes", most)
	// A read cannot be interrupted. After an interrupt nothing waits for it, and it ends with the process.
	go func() {
		in := c.in
		if name != "-" {
			f, err := os.Open(name)
			if err != nil {
				done <- result{err: err}
				return
			}
			defer func() { _ = f.Close() }() // it is only read
			if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > most {
				done <- result{err: tooLong}
				return
			}
			in = f
		}
		text, err := io.ReadAll(io.LimitReader(in, most+1))
		done <- result{text, err}
	}()
	select {
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	case r := <-done:
		if int64(len(r.text)) > most {
			return nil, tooLong
		}
		return r.text, r.err
	}
}
