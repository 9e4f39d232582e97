package s3bucket

import (
	"net/http"
	"regexp"

	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"
)

// signingTransport gives each request its real signature. minio-go has only placeholders for keys, for two reasons. It holds a lock while
// it waits for keys, which no context can interrupt. And for a region of Amazon that it does not know, it addresses and signs a request for
// the host of us-east-1, whatever the endpoint is.
type signingTransport struct {
	next http.RoundTripper
	location
	source *source
}

var fallbackHost = regexp.MustCompile(`s3\.(dualstack\.)?us-east-1\.amazonaws\.com$`)

func (t signingTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	keys, err := t.source.keys(request.Context())
	if err != nil {
		if request.Body != nil {
			_ = request.Body.Close() // it is in memory
		}
		return nil, err
	}
	request = request.Clone(request.Context())
	if t.region != defaultRegion {
		request.URL.Host = fallbackHost.ReplaceAllLiteralString(request.URL.Host, t.endpoint.Host)
		request.Host = request.URL.Host
	}
	sign := signer.SignV4
	if s3utils.IsAmazonOutpostsEndpoint(*t.endpoint) {
		sign = signer.SignV4Outposts
	}
	cookie := request.Header.Get("Cookie") // It is from a load balancer, which may remove it. So it must not be signed.
	request.Header.Del("Cookie")
	request = sign(*request, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, t.region)
	if cookie != "" {
		request.Header.Set("Cookie", cookie)
	}
	return t.next.RoundTrip(request)
}
