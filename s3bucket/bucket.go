package s3bucket

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/boursemq/bourse"
)

// maxObjectBytes is the size of the largest object of a broker. It keeps a foreign one from exhausting the memory.
const maxObjectBytes = 1<<30 + 16<<20

// Open returns the objects below a prefix of an existing bucket, for bourse.Offsite and bourse.RestoreBucket. It makes no request. The
// result is safe for concurrent use, and need not be closed.
//
// The URL is s3://BUCKET or s3://BUCKET/PREFIX. It may have these parameters, as in s3://jobs/mail?endpoint=http://127.0.0.1:8333:
//
//   - endpoint: the address of a store other than Amazon S3. The default is AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or the profile's.
//   - region: the default is the region in the name of an Amazon endpoint, AWS_REGION, AWS_DEFAULT_REGION, the profile's, or us-east-1.
//   - style: virtual puts the bucket into the host name, and path into the path. Most stores other than Amazon's default to path.
//
// A newline after the URL is ignored. A prefix may have letters, digits and /_.=+-. Any other character needs percent-encoding, as in
// s3://jobs/old%20mail, since a stray space or quote would name another backup.
//
// The credentials are those that config.LoadDefaultConfig of the AWS SDK for Go finds, in the first of these sources that is configured:
//
//  1. AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, with AWS_SESSION_TOKEN
//  2. the role of a pod: AWS_WEB_IDENTITY_TOKEN_FILE
//  3. the profile that AWS_PROFILE names, or the default one: keys, SSO, `aws login`, credential_process, or role_arn without MFA
//  4. the role of a container: AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or _FULL_URI
//  5. the role of the EC2 instance. Unlike the SDK, Open never asks for it unless the endpoint is Amazon S3's.
//
// AWS_ENDPOINT_URL_STS, AWS_ENDPOINT_URL or the profile can replace the address of STS. AWS_USE_DUALSTACK_ENDPOINT selects Amazon's
// endpoints with IPv6.
//
// Keys are renewed in the background before they expire. While a renewal hangs or fails, the old keys serve as long as they are valid. The
// keys in a profile are read again once a second. Open refuses a URL with credentials, and no error contains any.
//
// A failed request is not repeated, since the broker retries. It fails if its connection is silent for 30 seconds, unless it is a listing.
// A denial matches fs.ErrPermission. Neither a denial nor a missing bucket matches fs.ErrNotExist.
//
// On a store that always answers 501 to If-None-Match, such as Backblaze B2, Create overwrites an object. A broker then refuses Wait.
func Open(url string) (bourse.Bucket, error) {
	transport := newTransport((&net.Dialer{Timeout: dialTimeout}).DialContext)
	b, err := open(url, transport, awshttp.NewBuildableClient().WithTimeout(silenceTimeout))
	if err != nil {
		return nil, fmt.Errorf("s3bucket: %w", err)
	}
	return b, nil
}

type bucket struct {
	location
	source     *source
	client     minio.Core
	conditions conditions
}

// open reaches the store through transport, and the services that issue credentials through issuers.
func open(url string, transport http.RoundTripper, issuers aws.HTTPClient) (*bucket, error) {
	l, err := locate(url)
	if err != nil {
		return nil, err
	}
	source, err := newSource(func() (provider, error) { return chooseProvider(l, issuers) })
	if err != nil {
		return nil, err
	}
	client, err := minio.New(l.endpoint.Host, &minio.Options{
		Creds:     credentials.NewStaticV4("placeholder", "placeholder", ""),
		Transport: signingTransport{next: transport, location: l, source: source},
		Secure:    l.endpoint.Scheme == "https", Region: l.region, BucketLookup: l.style, MaxRetries: 1, // this counts the first attempt
	})
	if err != nil {
		return nil, errors.New("the endpoint's host is not a valid name or address")
	}
	client.SetS3EnableDualstack(l.isDualStack()) // minio-go rewrites the name of an Amazon endpoint either way
	return &bucket{location: l, source: source, client: minio.Core{Client: client}}, nil
}

// String also keeps fmt from printing the credentials.
func (b *bucket) String() string { return strings.TrimSuffix("s3://"+b.bucket+"/"+b.prefix, "/") }

// Create sends one plain PUT with If-None-Match. Content-MD5 and the signed SHA-256 protect the body. Many stores refuse the newer
// x-amz-checksum headers, and the aws-chunked encoding.
func (b *bucket) Create(ctx context.Context, name string, data []byte) error {
	md5Sum := md5.Sum(data)
	shaSum := sha256.Sum256(data)
	put := func(opts minio.PutObjectOptions) error {
		opts.DisableContentSha256 = true // despite its name, this only turns aws-chunked off
		_, err := b.client.PutObject(ctx, b.bucket, b.prefix+name, bytes.NewReader(data), int64(len(data)),
			base64.StdEncoding.EncodeToString(md5Sum[:]), hex.EncodeToString(shaSum[:]), opts)
		return err
	}
	var ifAbsent minio.PutObjectOptions
	ifAbsent.SetMatchETagExcept("*")
	err := b.conditions.create(func() error { return put(ifAbsent) }, func() error { return put(minio.PutObjectOptions{}) })
	// Only 412 says that the object exists. 409 says that two conditional writes have met, of which neither may have succeeded.
	if isPreconditionFailed(err) {
		return b.errorOf("create", name, fs.ErrExist)
	}
	return b.outcome(ctx, "create", name, err)
}

func (b *bucket) Read(ctx context.Context, name string) ([]byte, error) {
	data, err := b.download(ctx, name)
	if isMissingObject(err) {
		return nil, b.errorOf("read", name, fs.ErrNotExist)
	}
	return data, b.outcome(ctx, "read", name, err)
}

func (b *bucket) download(ctx context.Context, name string) ([]byte, error) {
	body, info, _, err := b.client.GetObject(ctx, b.bucket, b.prefix+name, minio.GetObjectOptions{})
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }() // it was only read
	if info.Size > maxObjectBytes {
		return nil, errTooLarge
	}
	data := bytes.NewBuffer(make([]byte, 0, max(info.Size, 0)+bytes.MinRead))
	if _, err := data.ReadFrom(io.LimitReader(body, maxObjectBytes+1)); err != nil {
		return nil, err
	}
	if data.Len() > maxObjectBytes { // the answer has not stated its size
		return nil, errTooLarge
	}
	return data.Bytes(), nil
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	err := b.client.RemoveObject(ctx, b.bucket, b.prefix+name, minio.RemoveObjectOptions{})
	if isMissingObject(err) {
		return nil
	}
	return b.outcome(ctx, "delete", name, err)
}

// outcome returns what the caller gets for the error of a request, which may be nil.
func (b *bucket) outcome(ctx context.Context, operation, name string, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return b.errorOf(operation, name, ctx.Err())
	}
	return b.errorOf(operation, name, b.explain(err))
}

func (b *bucket) errorOf(operation, name string, cause error) error {
	return fmt.Errorf("%s %s/%s: %w", operation, b, name, cause)
}
