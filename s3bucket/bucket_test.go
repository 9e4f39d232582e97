package s3bucket

// Goal: each answer of a store means what the broker takes it for, and no error has a credential. Method: a scripted server on loopback,
// with fixed credentials. The tests in cmd/bourse use a real store.

import (
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// All credentials of these tests contain this word.
const hidden = "HIDDEN"

var keys = []string{"AWS_ACCESS_KEY_ID=idHIDDEN", "AWS_SECRET_ACCESS_KEY=key/HIDDEN\n", "AWS_SESSION_TOKEN=tokenHIDDEN"}

// setEnvironment replaces all AWS variables, the files and the home directory of the machine. Each service that issues credentials gets a
// loopback address, and the instance's is switched off as well. A setting without a value removes the variable.
func setEnvironment(t *testing.T, settings ...string) {
	var inherited []string
	for _, setting := range os.Environ() {
		if name, _, _ := strings.Cut(setting, "="); strings.HasPrefix(name, "AWS_") {
			inherited = append(inherited, name)
		}
	}
	home := t.TempDir()
	isolated := []string{
		"HOME=" + home, "USERPROFILE=" + home, "AWS_CONFIG_FILE=" + home + "/config", "AWS_SHARED_CREDENTIALS_FILE=" + home + "/credentials",
		"AWS_EC2_METADATA_DISABLED=true", "AWS_EC2_METADATA_SERVICE_ENDPOINT=http://" + instanceHost, "AWS_ENDPOINT_URL_STS=http://" + stsHost,
		"AWS_ENDPOINT_URL_SSO=http://" + ssoHost, "AWS_ENDPOINT_URL_SSO_OIDC=http://" + ssoHost, "AWS_ENDPOINT_URL_SIGNIN=http://" + ssoHost,
	}
	for _, setting := range slices.Concat(inherited, isolated, settings) {
		name, value, hasValue := strings.Cut(setting, "=")
		t.Setenv(name, value)
		if !hasValue {
			require.NoError(t, os.Unsetenv(name))
		}
	}
}

var errRefused = errors.New("the test has no such host")

// refuser is a transport and a client that sends nothing. It keeps the last request.
type refuser struct{ last *http.Request }

func (r *refuser) Do(request *http.Request) (*http.Response, error) { return r.RoundTrip(request) }

func (r *refuser) RoundTrip(request *http.Request) (*http.Response, error) {
	r.last = request
	return nil, errRefused
}

// served returns s3://jobs/mail on a server with that handler. The bucket can reach nothing else.
func served(t *testing.T, handler http.HandlerFunc, environment ...string) bourse.Bucket {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	setEnvironment(t, environment...)
	b, err := open("s3://jobs/mail/?endpoint="+server.URL, newTransport(func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != server.Listener.Addr().String() {
			return nil, errRefused
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}), new(refuser))
	require.NoError(t, err)
	return b
}

func names(ctx context.Context, b bourse.Bucket) (all []string, _ error) {
	for name, err := range b.List(ctx, "log/") {
		if err != nil {
			return all, err
		}
		all = append(all, name)
	}
	return all, nil
}

var operations = map[string]func(context.Context, bourse.Bucket) error{
	"create": func(ctx context.Context, b bourse.Bucket) error { return b.Create(ctx, "log/1", []byte("data")) },
	"delete": func(ctx context.Context, b bourse.Bucket) error { return b.Delete(ctx, "log/1") },
	"read": func(ctx context.Context, b bourse.Bucket) error {
		_, err := b.Read(ctx, "log/1")
		return err
	},
	"list": func(ctx context.Context, b bourse.Bucket) error {
		_, err := names(ctx, b)
		return err
	},
}

// refusal answers as a store does. Its message repeats all credentials.
func refusal(status int, code, more string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>key/HIDDEN %s %.60s</Message>%s</Error>", code, r.Header.Get("X-Amz-Security-Token"),
			r.Header.Get("Authorization"), more)
	}
}

// webPage answers as a proxy does that repeats the request.
func webPage(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<html><body>%v</body></html>", r.Header)
	}
}

func requireFailure(t *testing.T, err error, says string) {
	t.Helper()
	require.ErrorContains(t, err, says)
	require.NotErrorIs(t, err, fs.ErrNotExist)
	require.NotErrorIs(t, err, fs.ErrExist)
	require.NotContains(t, fmt.Sprintf("%+v", err), hidden)
}

func TestFailuresAreNeitherEmptyNorMissing(t *testing.T) {
	for _, c := range []struct {
		handler http.HandlerFunc
		says    string
		denied  bool
	}{
		{refusal(404, "NoSuchBucket", ""), "create the bucket jobs", false},
		{refusal(403, "AccessDenied", ""), "s3:ListBucket", true},
		{refusal(403, "InvalidAccessKeyId", ""), "check the credentials from AWS_ACCESS_KEY_ID", true},
		{refusal(403, "SignatureDoesNotMatch", ""), "check the credentials", true},
		{refusal(403, "RequestTimeTooSkewed", ""), "correct the clock", false},
		{refusal(400, "AuthorizationHeaderMalformed", "<Region>eu-west-1</Region>"), "region eu-west-1, not us-east-1: set AWS_REGION", false},
		{refusal(409, "ConditionalRequestConflict", ""), "try again", false},
		{refusal(503, "SlowDown", ""), "try again", false},
		{refusal(501, "NotImplemented", ""), "If-None-Match", false},
		{refusal(400, "Unheard", ""), "Unheard", false},
		{webPage(404), "404 Not Found, without an S3 error; check the endpoint", false},
		{webPage(403), "check the endpoint", true},
		{webPage(400), "check the endpoint", false},
		{func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, "no answer from http://127.0.0.1:", false},
	} {
		b := served(t, c.handler, keys...)
		for name, operation := range operations {
			err := operation(t.Context(), b)
			requireFailure(t, err, c.says)
			require.ErrorContains(t, err, name+" s3://jobs/mail/log/")
			require.Equal(t, c.denied, errors.Is(err, fs.ErrPermission), "%v", err)
		}
		require.NotContains(t, fmt.Sprintf("%v %+v", b, bourse.Offsite{Bucket: b}), hidden)
	}
	requireFailure(t, operations["list"](t.Context(), served(t, webPage(200), keys...)), "no S3 listing")
}

func TestErrorsHaveTheMessageOfTheStore(t *testing.T) {
	message := "User: arn:aws:sts::111122223333:assumed-role/" + strings.Repeat("r", 128) + " is not authorized to perform: s3:PutObject on " +
		"resource: arn:aws:s3:::jobs/mail/log/1 because no identity-based policy allows the kms:GenerateDataKey action"
	for code, status := range map[string]int{"AccessDenied": 403, "InvalidAccessKeyId": 403, "QuotaExceeded": 507, "NoSuchBucket": 404} {
		b := served(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s key%%2FHIDDEN</Message></Error>", code, message)
		}, keys...)
		for _, operation := range operations {
			requireFailure(t, operation(t.Context(), b), message)
		}
	}
	quoted := served(t, refusal(403, "SignatureDoesNotMatch", ""), append([]string{`AWS_SESSION_TOKEN="HIDDEN"`}, keys[:2]...)...)
	requireFailure(t, operations["read"](t.Context(), quoted), "the value of AWS_SESSION_TOKEN includes quotes")
	requireFailure(t, operations["list"](t.Context(), served(t, refusal(404, "NoSuchKey", ""), keys...)), "must not contain the bucket")
}

func TestPresentAndMissingObjects(t *testing.T) {
	require.ErrorIs(t, operations["create"](t.Context(), served(t, refusal(412, "PreconditionFailed", ""), keys...)), fs.ErrExist)
	missing := served(t, refusal(404, "NoSuchKey", ""), keys...)
	require.ErrorIs(t, operations["read"](t.Context(), missing), fs.ErrNotExist)
	require.NoError(t, operations["delete"](t.Context(), missing))
}

func TestCreateIsOnePlainConditionalPut(t *testing.T) {
	for _, data := range []string{"", strings.Repeat("x", 17<<20)} { // beyond 16 MiB, minio-go would upload in parts
		requests := make(chan *http.Request, 10)
		b := served(t, func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if string(body) == data {
				requests <- r
			}
		}, keys...)
		require.NoError(t, b.Create(t.Context(), "log/1", []byte(data)))
		require.Len(t, requests, 1)
		r, sum := <-requests, md5.Sum([]byte(data))
		require.Equal(t, "PUT /jobs/mail/log/1", r.Method+" "+r.RequestURI)
		require.Equal(t, "*", r.Header.Get("If-None-Match"))
		require.Equal(t, base64.StdEncoding.EncodeToString(sum[:]), r.Header.Get("Content-Md5"))
		require.Equal(t, fmt.Sprintf("%x", sha256.Sum256([]byte(data))), r.Header.Get("X-Amz-Content-Sha256"))
		require.NotRegexp(t, `(?i)checksum|trailer|chunked`, fmt.Sprint(r.Header, r.TransferEncoding))
	}
}

func TestCookiesAreReturnedButNotSigned(t *testing.T) {
	requests := make(chan *http.Request, 2)
	b := served(t, func(w http.ResponseWriter, r *http.Request) {
		http.SetCookie(w, &http.Cookie{Name: "server", Value: "1"})
		requests <- r
	}, keys...)
	for range 2 {
		require.NoError(t, operations["create"](t.Context(), b))
	}
	<-requests
	second := <-requests
	require.Equal(t, "server=1", second.Header.Get("Cookie"))
	require.NotContains(t, second.Header.Get("Authorization"), "cookie")
}

func TestRead(t *testing.T) {
	withLength := func(length string) bourse.Bucket {
		return served(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Last-Modified", time.Unix(0, 0).UTC().Format(http.TimeFormat))
			w.Header().Set("Content-Length", length)
			io.WriteString(w, "data")
		}, keys...)
	}
	data, err := withLength("4").Read(t.Context(), "log/1")
	require.NoError(t, err)
	require.Equal(t, "data", string(data))
	requireFailure(t, operations["read"](t.Context(), withLength("5")), "unexpected EOF")
	requireFailure(t, operations["read"](t.Context(), withLength("1000000000000")), "more than 1040 MiB")
}

func TestList(t *testing.T) {
	pages := map[string]string{
		"": "<Contents><Key>mail/log/</Key></Contents><Contents><Key>mail/log/1</Key></Contents>" +
			"<IsTruncated>true</IsTruncated><NextContinuationToken>next</NextContinuationToken>",
		"next": "<Contents><Key>mail/log/2</Key></Contents>",
	}
	b := served(t, func(w http.ResponseWriter, r *http.Request) {
		if query := r.URL.Query(); query.Get("prefix") == "mail/log/" {
			fmt.Fprintf(w, "<ListBucketResult>%s</ListBucketResult>", pages[query.Get("continuation-token")])
		}
	}, keys...)
	all, err := names(t.Context(), b)
	require.NoError(t, err)
	require.Equal(t, []string{"log/1", "log/2"}, all)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, err = range b.List(ctx, "log/") {
		cancel()
	}
	require.ErrorIs(t, err, context.Canceled, "a listing that ends between two pages is not complete")
	for name, operation := range operations {
		require.ErrorIs(t, operation(ctx, b), context.Canceled, name)
	}
}

// The connections are pipes in virtual time. The store sends a byte every 20 seconds, and then falls silent or completes the object.
func TestOnlySilenceEndsARequest(t *testing.T) {
	setEnvironment(t, keys...)
	for _, sent := range []string{"da", "data"} {
		synctest.Test(t, func(t *testing.T) {
			b, err := open("s3://jobs?endpoint=http://127.0.0.1:1", newTransport(func(context.Context, string, string) (net.Conn, error) {
				client, store := net.Pipe()
				go io.Copy(io.Discard, store) // ends when the client closes
				go func() {                   // ends by itself, before the bubble does
					time.Sleep(time.Second)
					io.WriteString(store, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n"+
						"Last-Modified: Thu, 01 Jan 1970 00:00:00 GMT\r\n\r\n")
					for _, c := range []byte(sent) {
						time.Sleep(20 * time.Second)
						store.Write([]byte{c})
					}
				}()
				return client, nil
			}), new(refuser))
			require.NoError(t, err)
			if err := operations["read"](t.Context(), b); sent == "data" {
				require.NoError(t, err)
			} else {
				requireFailure(t, err, "timeout")
			}
		})
	}
}
