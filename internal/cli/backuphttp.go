package cli

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
)

// maxErrorBytes limits what is read of a response that is no backup.
const maxErrorBytes = 64 << 10

// backupOverHTTP is backup for the address of an admin.Handler. store chooses the file, and calls write with its name.
func (c *call) backupOverHTTP(store func(write func(to string) (int, error)) (int, error)) error {
	if err := c.operands(1, 1); err != nil {
		return err
	}
	if !c.given("timeout") {
		c.timeout = 0
	}
	ctx, cancel := withTimeout(c.ctx, c.timeout)
	defer cancel()
	return c.reading(func(api *apiClient) (err error) {
		c.status, err = store(func(to string) (int, error) {
			return c.storeBackup(to, func(w io.Writer) error { return api.downloadBackup(ctx, w) })
		})
		return err
	})
}

// downloadBackup copies the backup that admin.Handler serves to w.
func (api *apiClient) downloadBackup(ctx context.Context, w io.Writer) error {
	request, err := api.newRequest(ctx, http.MethodGet, "/backup", nil)
	if err != nil {
		return err
	}
	response, err := api.transport.RoundTrip(request)
	if err != nil {
		return fmt.Errorf("%w from %s: %w", errUnreachable, api.where, firstError(context.Cause(ctx), err))
	}
	defer func() { _ = response.Body.Close() }() // it is only read
	if response.StatusCode != http.StatusOK || response.Header.Get("Content-Type") != "application/x-tar" {
		text, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorBytes)) // after an error, the status must do
		if response.StatusCode == http.StatusOK {
			return api.foreign(api.where + " answers with something other than a backup")
		}
		err := api.decode(http.MethodGet, response.StatusCode, text, &struct{}{})
		if errors.Is(err, errNoRoute) {
			err = fmt.Errorf("%w; or upgrade the program, if its bourse is too old for admin.Options.Backup", err)
		}
		return err
	}
	out := &countingWriter{w: w}
	err = readArchive(io.TeeReader(response.Body, out), &out.written)
	if err != nil && out.err == nil {
		return fmt.Errorf("the backup from %s is incomplete, and the log of that program may say why: %w", api.where,
			firstError(context.Cause(ctx), err))
	}
	return out.err
}

// readArchive reads a tar archive, and fails unless that has its end marker. A proxy may pass off a broken response as a complete one.
// position counts the bytes that were read.
func readArchive(r io.Reader, position *int64) error {
	const endMarkerBytes = 1024
	for archive := tar.NewReader(r); ; {
		before := *position
		_, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF) && *position-before < endMarkerBytes:
			return io.ErrUnexpectedEOF
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		if _, err := io.Copy(io.Discard, archive); err != nil {
			return err
		}
	}
}

// countingWriter remembers what it has written, and its error.
type countingWriter struct {
	w       io.Writer
	written int64
	err     error
}

func (c *countingWriter) Write(p []byte) (n int, _ error) {
	n, c.err = c.w.Write(p)
	c.written += int64(n)
	return n, c.err
}
