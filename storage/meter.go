package storage

import (
	"errors"
	"io/fs"

	"github.com/boursemq/bourse/internal/diskhealth"
)

// The log reports the calls on its segments to Options.meter, which derives the state of the disk from them.

func init() {
	diskhealth.Attach = func(options any, m *diskhealth.Meter) {
		if o, ok := options.(*Options); ok {
			o.meter = m
		}
	}
}

// isDiskFault reports whether the error of a read is the fault of the disk, and not that of a record that was freed, a log that was
// closed or a shortage of descriptors.
func isDiskFault(err error) bool {
	return err != nil && !errors.Is(err, ErrGone) && !errors.Is(err, ErrClosed) && !errors.Is(err, fs.ErrClosed) &&
		!errors.Is(err, ErrNoDescriptor) && !isOutOfDescriptors(err)
}

// probe reads the file FORMAT, from the disk itself where the system allows that.
func (d *directory) probe() error {
	f, err := d.Open(d.join(formatName))
	if err == nil {
		defer f.Close()
		if cached, ok := f.(cachedFile); ok {
			cached.Evict()
		}
		_, err = f.ReadAt(make([]byte, 1), 0)
	}
	if isDiskFault(err) {
		return err
	}
	return nil
}
