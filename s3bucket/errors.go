package s3bucket

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"

	"github.com/minio/minio-go/v7"
)

const checkEndpoint = "check the endpoint, which is the URL's parameter endpoint or AWS_ENDPOINT_URL"

var errTooLarge = fmt.Errorf("the object has more than %d MiB, so bourse has not written it: use a prefix of its own", maxObjectBytes>>20)

// isTransient reports whether the same request may succeed later.
func isTransient(answer minio.ErrorResponse) bool {
	busy := answer.StatusCode == http.StatusConflict || answer.StatusCode == http.StatusTooManyRequests
	broken := answer.StatusCode >= 500 && answer.StatusCode != http.StatusNotImplemented
	return busy || broken || answer.Code == "RequestTimeout"
}

// isFromStore reports whether an answer had S3's error document. Without one minio-go guesses the code from the status, and so takes the
// 404 of any proxy for a missing object.
func isFromStore(answer minio.ErrorResponse) bool { return answer.XMLName.Local == "Error" }

// isMissingObject reports whether the store itself has said so.
func isMissingObject(err error) bool {
	answer, ok := errors.AsType[minio.ErrorResponse](err)
	return ok && isFromStore(answer) && answer.Code == minio.NoSuchKey
}

// explain returns the cause and the remedy of a failed request. The result never wraps err, so it matches neither fs.ErrNotExist nor
// fs.ErrExist, and holds no credential.
func (b *bucket) explain(err error) error {
	if answer, ok := errors.AsType[minio.ErrorResponse](err); ok {
		return b.explainAnswer(answer)
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	lacksCredentials := isError[*credentialsError](err)
	if lacksCredentials || errors.Is(err, errTooLarge) || errors.Is(err, errListingRepeats) || errors.Is(err, errConditionsVary) {
		return err
	}
	cause := b.source.redact(err.Error())
	switch {
	case errors.Is(err, errNoListing):
		return fmt.Errorf("%s: %s; %s", b.endpoint, cause, checkEndpoint)
	case isError[*tls.CertificateVerificationError](err):
		return fmt.Errorf("%s: %s; for a private CA, set SSL_CERT_FILE", b.endpoint, cause)
	}
	return fmt.Errorf("no answer from %s: %s; if the store is running, %s", b.endpoint, cause, checkEndpoint)
}

func (b *bucket) explainAnswer(answer minio.ErrorResponse) error {
	// Any other body may repeat the request's headers, so it is left out.
	said := fmt.Sprintf("%s answers %d %s", b.endpoint, answer.StatusCode, http.StatusText(answer.StatusCode))
	if isFromStore(answer) {
		said = fmt.Sprintf("%s answers %d %.64q", b.endpoint, answer.StatusCode, b.source.redact(answer.Code))
		said += quoteMessage(b.source.redact(answer.Message))
	}
	switch {
	case answer.Region != b.region && validRegion.MatchString(answer.Region):
		return fmt.Errorf("%s; the bucket is in the region %s, not %s: set AWS_REGION, or the URL's parameter region", said,
			answer.Region, b.region)
	case isTransient(answer):
		return fmt.Errorf("%s; the store is busy or failing, so try again later", said)
	case !isFromStore(answer) && (answer.StatusCode == http.StatusUnauthorized || answer.StatusCode == http.StatusForbidden):
		return fmt.Errorf("%w: %s, without an S3 error; %s", fs.ErrPermission, said, checkEndpoint)
	case !isFromStore(answer):
		return fmt.Errorf("%s, without an S3 error; %s", said, checkEndpoint)
	}
	switch answer.Code {
	case minio.NoSuchBucket:
		return fmt.Errorf("%s; create the bucket %s, or correct its name or the endpoint", said, b.bucket)
	case "RequestTimeTooSkewed":
		return fmt.Errorf("%s; correct the clock of this machine", said)
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken":
		return fmt.Errorf("%w: %s; check the credentials from %s, and the endpoint", fs.ErrPermission, said, b.source.name)
	case minio.NoSuchKey: // The store has taken the name of the bucket for that of an object.
		return fmt.Errorf("%s; the host name of the endpoint must not contain the bucket", said)
	case minio.AccessDenied, "Unauthorized":
		return fmt.Errorf("%w: %s; the credentials from %s need s3:ListBucket, s3:GetObject, s3:PutObject and s3:DeleteObject",
			fs.ErrPermission, said, b.source.name)
	case minio.NotImplemented:
		return fmt.Errorf("%s; if that lasts, the store lacks a part of the S3 API, such as If-None-Match for PutObject", said)
	}
	return errors.New(said)
}

// quoteMessage returns a service's own words, to follow its code. They name the permission, quota or key that is missing.
func quoteMessage(message string) string {
	if message == "" {
		return ""
	}
	return fmt.Sprintf(": %.500q", message)
}
