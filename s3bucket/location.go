package s3bucket

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	globalEndpoint = "https://s3.amazonaws.com"
	defaultRegion  = "us-east-1"

	maxPrefixBytes   = 1024 // S3's limit for the whole name of an object
	maxEndpointBytes = 300

	useVariables = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead"

	byteOrderMark = "\ufeff"
)

var (
	validRegion = regexp.MustCompile(`^[\w-]{1,64}$`)
	amazonHost  = regexp.MustCompile(`(^|\.)s3[.-](.*\.)?amazonaws\.(com|com\.cn|eu)$`)
	// needsEncoding matches a character that a prefix may have only in percent-encoding.
	needsEncoding = regexp.MustCompile(`[^\pL\pM\pN/_.=+%-]`)
)

// location says where the objects are.
type location struct {
	bucket   string
	prefix   string // empty, or ends in a slash
	endpoint *url.URL
	region   string
	style    minio.BucketLookupType
	isAmazon bool
	settings settings
}

// locate reads a URL and the environment. Its errors quote nothing of either, since a mistake may have put a credential there.
func locate(text string) (l location, err error) {
	text = strings.TrimRight(strings.TrimPrefix(text, byteOrderMark), "\r\n") // it may be the content of a file
	// A secret key may have slashes, so a parser would not always find it in the user part.
	if strings.Contains(text, "@") {
		return l, errors.New("the URL has an @, but must not have credentials: " + useVariables)
	}
	if !strings.HasPrefix(strings.ToLower(text), "s3://") {
		return l, errors.New("want a URL, without quotes or spaces, of the form s3://BUCKET/PREFIX; " +
			"put the address of a store into AWS_ENDPOINT_URL")
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.Fragment != "" {
		return l, errors.New("want a URL of the form s3://BUCKET/PREFIX; in the prefix, write # as %23 and % as %25")
	}
	l.bucket = u.Host
	if strings.Contains(l.bucket, ":") || s3utils.CheckValidBucketName(l.bucket) != nil {
		return l, errors.New("the URL must begin with the name of a bucket, as in s3://BUCKET/PREFIX; " +
			"put the address of a store into AWS_ENDPOINT_URL")
	}
	if s3utils.IsS3ExpressBucket(l.bucket) {
		return l, errors.New("a directory bucket does not list its objects in order: use a general purpose bucket")
	}
	if prefix := strings.Trim(u.Path, "/"); prefix != "" {
		if !fs.ValidPath(prefix) || prefix == "." {
			return l, errors.New(`a part of the URL's prefix is empty, "." or "..", or is not UTF-8`)
		}
		if len(prefix) > maxPrefixBytes {
			return l, fmt.Errorf("the URL's prefix has %d bytes, the limit is %d", len(prefix), maxPrefixBytes)
		}
		l.prefix = prefix + "/"
	}
	// A stray quote or space names another backup, and the broker would start empty there. Removing it could have the same effect.
	if character := needsEncoding.FindString(cmp.Or(u.RawPath, u.EscapedPath())); character != "" {
		encoded := "%" + strings.ReplaceAll(fmt.Sprintf("% X", character), " ", "%")
		return l, fmt.Errorf("the URL's prefix has an unusual character: remove it, or if the backup is under that very name, "+
			"write %+q as %s", character, encoded)
	}
	query, err := parameters(u)
	if err != nil {
		return l, err
	}
	l.settings, err = loadSettings()
	if err != nil {
		return l, err
	}
	if err := l.setEndpoint(cmp.Or(query.Get("endpoint"), l.settings.s3Endpoint, globalEndpoint), query.Get("region")); err != nil {
		return l, err
	}
	styles := map[string]minio.BucketLookupType{"": minio.BucketLookupAuto, "path": minio.BucketLookupPath, "virtual": minio.BucketLookupDNS}
	style, ok := styles[query.Get("style")]
	if !ok {
		return l, errors.New("the URL's parameter style must be path or virtual")
	}
	l.style = style
	if l.isAmazon && style == minio.BucketLookupAuto && !strings.Contains(l.bucket, ".") { // minio-go does not know all of Amazon's domains
		l.style = minio.BucketLookupDNS
	}
	return l, nil
}

// setEndpoint also sets the region, which may be empty. Without one minio-go would ask the store for it, which needs a further permission.
func (l *location) setEndpoint(endpoint, region string) (err error) {
	l.endpoint, err = parseEndpoint(endpoint)
	if err != nil {
		return err
	}
	host := l.endpoint.Hostname()
	l.isAmazon = amazonHost.MatchString(host) && !strings.Contains(host, ".elb.") // a load balancer is in front of another store
	inHost := s3utils.GetRegionFromURL(url.URL{Host: strings.Replace(host, ".amazonaws.eu", ".amazonaws.com", 1)})
	l.region = cmp.Or(region, inHost, l.settings.region, defaultRegion)
	domain, err := amazonDomain(l.region)
	if !validRegion.MatchString(l.region) || err != nil && l.isAmazon {
		return errors.New("the region, from the URL, AWS_REGION or the profile, must be a name such as eu-west-1")
	}
	if host == "s3.amazonaws.com" {
		l.endpoint.Host = "s3." + domain
		if l.isDualStack() {
			l.endpoint.Host = "s3.dualstack." + domain
		}
	}
	return nil
}

// parameters refuses an empty value, since an unset shell variable would otherwise send the data to Amazon.
func parameters(u *url.URL) (url.Values, error) {
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return nil, errors.New("the URL's parameters must have the form NAME=VALUE&NAME=VALUE")
	}
	for name, values := range query {
		if name != "endpoint" && name != "region" && name != "style" {
			return nil, errors.New("the URL has a parameter other than endpoint, region and style; for credentials, " + useVariables)
		}
		if len(values) != 1 || values[0] == "" {
			return nil, fmt.Errorf("the URL's parameter %s needs one value", name)
		}
	}
	return query, nil
}

func parseEndpoint(text string) (*url.URL, error) {
	if strings.Contains(text, "@") {
		return nil, errors.New("the endpoint has an @, but must not have credentials: " + useVariables)
	}
	if len(text) > maxEndpointBytes {
		return nil, fmt.Errorf("the endpoint has %d bytes, the limit is %d", len(text), maxEndpointBytes)
	}
	u, err := url.Parse(strings.TrimSuffix(text, "/"))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.Path+u.RawQuery+u.Fragment != "" {
		return nil, errors.New("the endpoint, from the URL, AWS_ENDPOINT_URL or the profile, must be https://HOST[:PORT] or " +
			"http://HOST[:PORT], without the bucket")
	}
	return u, nil
}

// isDualStack is false unless the user asks for it. That is the default of Amazon's own clients, which firewalls expect.
func (l location) isDualStack() bool {
	return strings.Contains(l.endpoint.Hostname(), ".dualstack.") || strings.EqualFold(setting("AWS_USE_DUALSTACK_ENDPOINT"), "true")
}

// setting is variable for a value that cannot have quotes of its own, as a password can.
func setting(names ...string) string { return unquoted(variable(names...)) }

func unquoted(value string) string { return strings.Trim(trimmed(value), `"'`) }

// variable returns the first of the environment variables that is set.
func variable(names ...string) string {
	for _, name := range names {
		if value := trimmed(os.Getenv(name)); value != "" {
			return value
		}
	}
	return ""
}

// trimmed drops the newline that a file of secrets often adds.
func trimmed(value string) string { return strings.TrimSpace(strings.TrimPrefix(value, byteOrderMark)) }
