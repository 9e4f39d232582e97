package cli

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/storage"
)

// offsiteFlags are options of bourse serve that a node of a cluster does not have.
var offsiteFlags = []Flag{
	{Name: "offsite", Arg: "URL", Default: "",
		Usage: "upload the log continuously to s3://BUCKET/PREFIX, with the credentials and the endpoint of the AWS variables"},
	{Name: "offsite-wait", Default: false,
		Usage: "confirm only what is uploaded, so that the server can start on an empty directory and lose nothing"},
	{Name: "offsite-interval", Arg: "TIME", Default: time.Duration(0),
		Usage: "the least time between two uploads; default 1s, and 100ms while a confirm waits"},
	{Name: "offsite-keep", Arg: "TIME", Default: time.Duration(0), Usage: "how far back restore -time can go; default 24h"},
}

var (
	errNoBuckets = errors.New("this build of bourse has no S3 client: use the program of a release, or build it with " +
		"git clone https://github.com/boursemq/bourse && go install -C bourse/s3bucket ./cmd/bourse")
	errBucketAsDir = errors.New("want a directory, got the URL of a bucket; only serve -offsite, restore and check of bourse take one")
	errOtherURL    = errors.New("want a path or s3://BUCKET/PREFIX, got another kind of URL; put the address of a store into AWS_ENDPOINT_URL")
)

var otherURLStart = regexp.MustCompile(`(?i)^(\w{2,}://|s3:|arn:)`)

func isBucketURL(arg string) bool { return strings.HasPrefix(strings.ToLower(arg), "s3://") }

// isOtherURL reports whether arg is neither a path nor the URL of a bucket, but an address such as the one that a store's console shows.
func isOtherURL(arg string) bool {
	if !otherURLStart.MatchString(arg) || isBucketURL(arg) {
		return false
	}
	_, err := os.Lstat(arg)
	return err != nil
}

// namesOtherURL reports whether a command line has such an address, and no option such as -at that could have it as its value.
func namesOtherURL(args []string) bool {
	return slices.ContainsFunc(args, isOtherURL) && !slices.ContainsFunc(args, func(arg string) bool {
		is, _ := isSharedFlag(arg)
		return is
	})
}

// runOnBucket runs a command that works on files, and has the URL of a bucket among its arguments.
func (c *call) runOnBucket(command Command) int {
	return c.run(func() error {
		if command.onBucket == nil {
			return errBucketAsDir
		}
		if err := c.parse(); err != nil {
			return err
		}
		err := command.onBucket(c)
		c.noteCorruption(err, true)
		return err
	})
}

// noteCorruption makes the exit status 1 if err shows corruption. With a bucket ErrStorage does not, since an outage matches it too.
func (c *call) noteCorruption(err error, withBucket bool) {
	_, inDirectory := errors.AsType[*storage.CorruptError](err)
	if inDirectory || errors.Is(err, offsite.ErrCorrupt) || !withBucket && statusOf(err) == exitCorrupt {
		c.status = exitCorrupt
	}
}

func (c *call) openBucket(url string) (bourse.Bucket, error) {
	if c.program.OpenBucket == nil {
		return nil, errNoBuckets
	}
	return c.program.OpenBucket(url)
}

// offsite reads the options of serve for a bucket. It makes no request.
func (c *call) offsite() (o bourse.Offsite, err error) {
	if c.servesNode {
		return o, nil
	}
	if !c.given("offsite") {
		if i := slices.IndexFunc(offsiteFlags, func(f Flag) bool { return c.given(f.Name) }); i >= 0 {
			return o, fmt.Errorf("-%s needs -offsite URL", offsiteFlags[i].Name)
		}
		return o, nil
	}
	o.Wait = option[bool](c, "offsite-wait")
	o.Interval = option[time.Duration](c, "offsite-interval")
	o.Keep = option[time.Duration](c, "offsite-keep")
	if c.given("offsite-interval") && o.Interval <= 0 || c.given("offsite-keep") && o.Keep <= 0 {
		return o, errors.New("-offsite-interval and -offsite-keep must be more than 0")
	}
	o.Bucket, err = c.openBucket(option[string](c, "offsite"))
	if err != nil {
		return o, fmt.Errorf("-offsite: %w", err)
	}
	return o, nil
}

// offsiteFact describes the backup for the start of serve.
func offsiteFact(o bourse.Offsite) [2]string {
	if o.Wait {
		return [2]string{"bucket", escapeText(fmt.Sprint(o.Bucket)) + ", and confirms wait for it"}
	}
	return [2]string{"bucket", escapeText(fmt.Sprint(o.Bucket))}
}

// restoreFromBucket runs bourse restore with a URL.
func restoreFromBucket(c *call) error {
	if err := c.operands(2, 2); err != nil {
		return err
	}
	if isBucketURL(c.args[1]) {
		return fmt.Errorf("the URL of the bucket comes before the directory; usage: %s", c.usage)
	}
	if c.args[1] == "" {
		return errors.New("the name of the directory is empty")
	}
	at, err := c.restoreTime()
	if err != nil {
		return err
	}
	return c.download(c.args[0], c.args[1], at)
}

// restoreTime returns the value of -time, or the zero time for the latest state.
func (c *call) restoreTime() (time.Time, error) {
	if !c.given("time") {
		return time.Time{}, nil
	}
	text, now := option[string](c, "time"), time.Now()
	at, err := time.Parse(time.RFC3339, text)
	if ago, notDuration := admin.ParseDuration(text); notDuration == nil && ago > 0 {
		at = now.Add(-ago)
	} else if err != nil || at.IsZero() {
		return at, fmt.Errorf("-time is %.64q, want a time with its zone, such as 2030-01-31T12:00:00Z, or a duration such as 15m", text)
	}
	// The latest state would have the very purge that the user wants to undo.
	if at.After(now) {
		return at, fmt.Errorf("-time is in the future, since it is %s now: check its zone, or omit it for the latest state",
			now.UTC().Format(time.RFC3339))
	}
	return at, nil
}

// download restores all virtual hosts of a bucket.
func (c *call) download(url, dir string, at time.Time) error {
	b, err := c.openBucket(url)
	if err != nil {
		return err
	}
	b = &meteredBucket{Bucket: b, note: c.note, reported: time.Now()}
	return deployment.RestoreBucket(c.ctx, dir, b, func(d deployment.Directory, b bourse.Bucket) error {
		restored, err := offsite.Restore(c.ctx, d.Path, b, at)
		if d.VHost != "/" && errors.Is(err, bourse.ErrNotFound) {
			c.note("warning: the virtual host %s is left out: %s", quoteName(d.VHost), strings.TrimPrefix(err.Error(), "bourse: "))
			if at.IsZero() { // otherwise it may just be younger than that time
				c.status = exitError
			}
			return nil
		} else if err != nil {
			return err
		}
		state := "the state of " + restored.Time.UTC().Format(time.RFC3339)
		if d.VHost != "/" {
			state += " for the virtual host " + quoteName(d.VHost)
		}
		if at.IsZero() && !restored.Lossless {
			state += "; its broker may have confirmed more since"
		}
		return c.printLine("restored %s", state)
	})
}

// checkBucket runs bourse check with a URL.
func checkBucket(c *call) error {
	if err := c.operands(1, 1); err != nil {
		return err
	}
	temp, err := os.MkdirTemp("", "bourse-check-")
	if err != nil {
		return err
	}
	err = c.download(c.args[0], temp, time.Time{})
	if errors.Is(err, bourse.ErrDiskFull) {
		err = fmt.Errorf("%w; the variable TMPDIR can move the temporary copy", err)
	}
	if err == nil {
		c.args = []string{temp}
		c.status = max(c.status, onEachVHost(check)(c))
	}
	return errors.Join(err, os.RemoveAll(temp))
}
