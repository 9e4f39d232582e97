package s3bucket

// Goal: a bucket signs as the application's own AWS SDK does, and its keys outlast a failure of their renewal. Method: a client without a
// network plays the store and all services that issue credentials. They have loopback addresses, and the client refuses any other.

import (
	"cmp"
	"context"
	"crypto/sha1"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/smithy-go/logging"
	"github.com/stretchr/testify/require"
)

const (
	storeHost    = "127.0.0.1:1"
	stsHost      = "127.0.0.1:2"
	agentHost    = "127.0.0.1:3"
	instanceHost = "127.0.0.1:4"
	ssoHost      = "127.0.0.1:5"

	otherStore = "s3://jobs?endpoint=http://" + storeHost
	amazon     = "s3://jobs" // the tests only ask for its keys

	agent    = "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://" + agentHost + "/role"
	instance = "AWS_EC2_METADATA_DISABLED=false" // see setEnvironment for its address

	baseKeys  = "aws_access_key_id = base\naws_secret_access_key = baseHIDDEN\n"
	roleOfKey = "[default]\nrole_arn = r\nsource_profile = base\n[profile base]\n" + baseKeys
	sso       = "[default]\nsso_session = s\nsso_account_id = 1\nsso_role_name = r\n" +
		"[sso-session s]\nsso_region = us-east-1\nsso_start_url = http://" + ssoHost + "\n"
)

func savedAs(t *testing.T, path, text string) string {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o700))
	return path
}

func saved(t *testing.T, text string) string {
	return savedAs(t, filepath.Join(t.TempDir(), "file"), text)
}

func withConfig(t *testing.T, text string) string { return "AWS_CONFIG_FILE=" + saved(t, text) }

func withShared(t *testing.T, text string) string {
	return "AWS_SHARED_CREDENTIALS_FILE=" + saved(t, text)
}

func asPod(t *testing.T, more ...string) []string {
	return append(more, "AWS_WEB_IDENTITY_TOKEN_FILE="+saved(t, "token"), "AWS_ROLE_ARN=pod")
}

// helper returns the path of a credential_process that runs script, and then prints keys without an expiration.
func helper(t *testing.T, name, script string) string {
	if runtime.GOOS == "windows" {
		t.Skip("the helper is a shell script")
	}
	return savedAs(t, filepath.Join(t.TempDir(), name), "#!/bin/sh\n"+script+"\n"+
		`echo "{\"Version\": 1, \"AccessKeyId\": \"helper$1\", \"SecretAccessKey\": \"HIDDEN\"$more}"`)
}

// cloud issues keys for an hour. Their ID tells how they were obtained: "base>r" is the role r, assumed with the key base.
type cloud struct {
	tokenStatus int // the answer of the instance to a request for a token of IMDSv2; default: 200

	mu     sync.Mutex
	outage func(*http.Request) (*http.Response, error) // of all but the store
	asked  []string                                    // the hosts of all requests but those to the store
	signer string                                      // of the last request to the store
}

var signerID = regexp.MustCompile(`Credential=([^/]*)/|$`)

func (c *cloud) Do(r *http.Request) (*http.Response, error) { return c.RoundTrip(r) }

func (c *cloud) RoundTrip(r *http.Request) (*http.Response, error) {
	w, signer := httptest.NewRecorder(), signerID.FindStringSubmatch(r.Header.Get("Authorization"))[1]
	c.mu.Lock()
	outage := c.outage
	if r.URL.Host == storeHost && r.Method != http.MethodPost {
		c.signer = signer
		c.mu.Unlock()
		return w.Result(), nil
	}
	c.asked = append(c.asked, r.URL.Host)
	c.mu.Unlock()
	expires := time.Now().Add(time.Hour).UTC()
	const role = `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "HIDDEN", "Expiration": %q}`
	switch host := r.URL.Host; {
	case outage != nil:
		return outage(r)
	case host == stsHost || host == storeHost: // MinIO and Ceph have an STS of their own
		id := signer + r.FormValue("WebIdentityToken") + ">" + r.FormValue("RoleArn") + r.FormValue("ExternalId")
		fmt.Fprintf(w, `<%[1]sResponse><%[1]sResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>HIDDEN</SecretAccessKey>`+
			`<SessionToken>HIDDEN</SessionToken><Expiration>%s</Expiration></Credentials></%[1]sResult></%[1]sResponse>`,
			r.FormValue("Action"), id, expires.Format(time.RFC3339))
	case host == agentHost:
		fmt.Fprintf(w, role, "container", expires.Format(time.RFC3339))
	case host == instanceHost && r.Method == http.MethodPut:
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
		w.WriteHeader(cmp.Or(c.tokenStatus, http.StatusOK))
		io.WriteString(w, "token")
	case host == instanceHost && strings.HasSuffix(r.URL.Path, "/"):
		io.WriteString(w, "role")
	case host == instanceHost:
		fmt.Fprintf(w, role, "instance", expires.Format(time.RFC3339))
	case host == ssoHost && r.URL.Path == "/token":
		io.WriteString(w, `{"accessToken": "refreshed", "expiresIn": 3600}`)
	case host == ssoHost:
		fmt.Fprintf(w, `{"roleCredentials": {"accessKeyId": %q, "secretAccessKey": "HIDDEN", "sessionToken": "HIDDEN", "expiration": %d}}`,
			r.Header.Get("X-Amz-Sso_bearer_token"), expires.UnixMilli())
	default:
		return nil, errRefused
	}
	response := w.Result()
	response.Request = r
	return response, nil
}

func (c *cloud) setOutage(outage func(*http.Request) (*http.Response, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outage = outage
}

func (c *cloud) open(t *testing.T, url string, environment ...string) *bucket {
	setEnvironment(t, environment...)
	b, err := open(url, c, c)
	require.NoError(t, err, environment)
	require.Empty(t, c.asked, "Open makes no request")
	return b
}

// write returns the key that has signed a request.
func (c *cloud) write(t *testing.T, b *bucket) string {
	t.Helper()
	require.NoError(t, operations["create"](t.Context(), b))
	return c.signer
}

// signerOfSDK returns the key that an application gets in the same environment.
func (c *cloud) signerOfSDK(t *testing.T) string {
	cfg, err := config.LoadDefaultConfig(t.Context(), config.WithDefaultRegion(defaultRegion), config.WithLogger(logging.Nop{}),
		config.WithHTTPClient(c), config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = c }))
	require.NoError(t, err)
	got, err := cfg.Credentials.Retrieve(t.Context())
	require.NoError(t, err)
	return trimmed(got.AccessKeyID)
}

// deny repeats secrets.
func deny(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.WriteHeader(http.StatusForbidden)
	io.WriteString(w, `<ErrorResponse><Error><Code>AccessDenied</Code>`+
		`<Message>not authorized to perform: sts:AssumeRole; baseHIDDEN eyJ.HIDDEN</Message></Error></ErrorResponse>`)
	response := w.Result()
	response.Request = r
	return response, nil
}

func TestSignsAsTheSDKDoes(t *testing.T) {
	const p = "[profile p]\nrole_arn = r\n"
	inProfile := func(text string, more ...string) []string { return append(more, withConfig(t, text), "AWS_PROFILE=p") }
	process := func(command string) []string {
		return []string{withConfig(t, "[default]\ncredential_process = "+command+"\n")}
	}
	shared := withShared(t, "[default]\naws_access_key_id = shared\naws_secret_access_key = HIDDEN\n")
	home := t.TempDir()
	savedAs(t, fmt.Sprintf("%s/.aws/sso/cache/%x.json", home, sha1.Sum([]byte("s"))),
		`{"accessToken": "old", "expiresAt": "2000-01-01T00:00:00Z", "refreshToken": "r", "clientId": "c", "clientSecret": "s"}`)
	savedAs(t, fmt.Sprintf("%s/.aws/login/cache/%x.json", home, sha256.Sum256([]byte("l"))),
		`{"accessToken": {"accessKeyId": "login", "secretAccessKey": "HIDDEN", "sessionToken": "HIDDEN", "accountId": "1", `+
			`"expiresAt": "2200-01-01T00:00:00Z"}, "clientId": "c", "refreshToken": "r", "dpopKey": "k"}`)

	for name, c := range map[string]struct {
		environment []string
		signer      string
	}{
		"variables before all else":          {asPod(t, inProfile(p+baseKeys, append(keys, agent)...)...), "idHIDDEN"},
		"half of the variables":              {[]string{keys[0], shared}, "shared"},
		"web identity before AWS_PROFILE":    {asPod(t, inProfile("[profile p]\n"+baseKeys)...), "token>pod"},
		"default profile before a container": {[]string{shared, agent}, "shared"},
		"role on top of a container's": {
			[]string{withConfig(t, "[default]\nrole_arn = r\ncredential_source = EcsContainer\n"), agent}, "container>r",
		},
		"profile with only a region":     {inProfile("[profile p]\nregion = eu-west-1\n", agent), "container"},
		"the same, on an instance":       {inProfile("[profile p]\nregion = eu-west-1\n", instance), "instance"},
		"file without a default profile": {[]string{withShared(t, "[other]\n"+baseKeys), instance}, "instance"},
		"container before an instance":   {[]string{agent, instance}, "container"},
		"role on top of an instance's":   {inProfile(p+"credential_source = Ec2InstanceMetadata\n", instance), "instance>r"},
		"external ID":                    {inProfile(p + "source_profile = k\nexternal_id = +x\n[profile k]\n" + baseKeys), "base>r+x"},
		"chain of roles": {
			inProfile(p + "source_profile = q\n[profile q]\nrole_arn = q\nsource_profile = k\n[profile k]\n" + baseKeys), "base>q>r",
		},
		"its own source":            {inProfile(p + "source_profile = p\n" + baseKeys), "base>r"},
		"source in the other file":  {inProfile(p+"source_profile = default\n", shared), "shared>r"},
		"web identity in a profile": {inProfile(p + "web_identity_token_file = " + saved(t, "token")), "token>r"},
		"expired SSO token":         {[]string{withConfig(t, sso), "HOME=" + home}, "refreshed"},
		"aws login":                 {[]string{withConfig(t, "[default]\nlogin_session = l\n"), "HOME=" + home}, "login"},
		"helper without arguments":  {process(helper(t, "helper", "")), "helper"},
		"helper with a quoted path": {process(`"` + helper(t, "my helper", "") + `" 1`), "helper1"},
		"helper with quoted value":  {process(helper(t, "helper", "") + ` "a b"`), "helpera b"},
	} {
		t.Run(name, func(t *testing.T) {
			var services cloud
			got, err := services.open(t, amazon, c.environment...).source.keys(t.Context())
			require.NoError(t, err)
			require.Equal(t, c.signer, got.AccessKeyID)
			require.Equal(t, c.signer, services.signerOfSDK(t))
		})
	}
}

func TestInstanceWithoutIMDSv2(t *testing.T) {
	for _, status := range []int{http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed} {
		c := cloud{tokenStatus: status}
		got, err := c.open(t, amazon, instance).source.keys(t.Context())
		require.NoError(t, err)
		require.Equal(t, c.signerOfSDK(t), got.AccessKeyID)
	}
}

func TestInstanceRoleIsOnlyForAmazon(t *testing.T) {
	explicit := withConfig(t, "[default]\nrole_arn = r\ncredential_source = Ec2InstanceMetadata\n")
	for endpoint, isAmazon := range map[string]bool{
		"https://s3.eusc-de-east-1.amazonaws.eu": true, "https://s3.cn-north-1.amazonaws.com.cn": true,
		"https://bucket.vpce-1.s3.eu-west-1.vpce.amazonaws.com": true,
		"http://" + storeHost: false, "https://s3.amazonaws.com.test": false,
		"https://s3-1.eu-west-1.elb.amazonaws.com": false, "http://ec2-1.compute.amazonaws.com": false,
	} {
		for _, more := range []string{"AWS_DEFAULTS_MODE=auto", explicit} {
			setEnvironment(t, instance, more)
			var c cloud
			_, err := open("s3://jobs?endpoint="+endpoint, &c, &c)
			require.Empty(t, c.asked)
			if isAmazon {
				require.NoError(t, err, endpoint)
			} else {
				requireFailure(t, err, "only for Amazon S3: set AWS_ACCESS_KEY_ID")
			}
		}
	}
}

func TestTokensGoToTheUsersSTS(t *testing.T) {
	const noSTS, own = "AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL=http://" + storeHost
	for _, c := range []struct {
		environment []string
		host        string
	}{
		{asPod(t, noSTS, own), storeHost},
		{asPod(t, noSTS, withConfig(t, "[default]\nendpoint_url = http://"+storeHost)), storeHost},
		{[]string{noSTS, own, withConfig(t, roleOfKey)}, storeHost},
		{asPod(t, own), stsHost},
	} {
		var services cloud
		require.Contains(t, services.write(t, services.open(t, "s3://jobs", c.environment...)), ">")
		require.Equal(t, []string{c.host}, services.asked)
	}
}

func TestMissingCredentials(t *testing.T) {
	const role = "[default]\nrole_arn = r\n"
	process := func(script string) string {
		return withConfig(t, "[default]\ncredential_process = "+helper(t, "helper", script))
	}
	for _, c := range []struct {
		says        string
		environment []string
	}{
		{"there are no credentials", []string{keys[0]}},
		{"there are no credentials", []string{withShared(t, "[default]\nkeyHIDDEN\n")}},
		{"the profile that AWS_PROFILE names", []string{"AWS_PROFILE=HIDDEN"}},
		{"check AWS_MAX_ATTEMPTS", []string{"AWS_MAX_ATTEMPTS=HIDDEN"}},
		{"and the profile", []string{withConfig(t, "[default]\nmax_attempts = HIDDEN\n")}},
		{"source_profile", []string{withConfig(t, role+"source_profile = gone\n")}},
		{"source_profile", []string{withConfig(t, role+"source_profile = default\n")}},
		{"mfa_serial", []string{withConfig(t, role+"source_profile = default\nmfa_serial = m\n"+baseKeys)}},
		{"not authorized to perform: sts:AssumeRole", []string{withConfig(t, roleOfKey)}},
		{`AWS_WEB_IDENTITY_TOKEN_FILE: the service answers "AccessDenied"`, asPod(t)},
		{"its token file cannot be read", append(asPod(t), "AWS_WEB_IDENTITY_TOKEN_FILE="+t.TempDir()+"/gone")},
		{"the container's role", []string{agent}},
		{"aws sso login", []string{withConfig(t, sso)}},
		{"credential_process has not printed JSON", []string{process("echo HIDDEN")}},
		{"credential_process has ended with exit status 3", []string{process("echo HIDDEN; exit 3")}},
		{"credential_process needs a shell", []string{process(""), "PATH=" + t.TempDir()}},
	} {
		t.Run(c.says, func(t *testing.T) {
			setEnvironment(t, c.environment...)
			services := &cloud{outage: deny}
			b, err := open(otherStore, services, services)
			if err == nil {
				err = operations["create"](t.Context(), b)
			}
			requireFailure(t, err, c.says)
			require.Empty(t, services.signer, "there is no anonymous request")
		})
	}
}

func TestKeysOutlastAFailedRenewal(t *testing.T) {
	const stallTime = 10 * time.Minute
	stall := func(*http.Request) (*http.Response, error) {
		time.Sleep(stallTime)
		return nil, errRefused
	}
	for _, environment := range [][]string{{agent}, asPod(t), {withConfig(t, roleOfKey)}} {
		for _, outage := range []func(*http.Request) (*http.Response, error){deny, stall} {
			synctest.Test(t, func(t *testing.T) {
				var c cloud
				b := c.open(t, otherStore, append(environment, "AWS_MAX_ATTEMPTS=1")...)
				expires := time.Now().Add(time.Hour)
				c.write(t, b)
				c.setOutage(outage)
				for time.Until(expires) > 10*time.Second {
					began := time.Now()
					c.write(t, b)
					require.Zero(t, time.Since(began), "%v before the end", time.Until(expires))
					time.Sleep(10 * time.Second)
				}
				time.Sleep(time.Until(expires))
				requireFailure(t, operations["create"](t.Context(), b), "no credentials from")
				require.LessOrEqual(t, time.Since(expires), renewalTimeout+time.Second) // minio-go pauses after a failure
				synctest.Wait()
				require.InDelta(t, 18, len(c.asked), 12, "up to two a minute, in the last 12 minutes")

				c.setOutage(nil)
				c.write(t, b)
				time.Sleep(5 * stallTime) // the SDK's requests end
			})
		}
	}
}

func TestKeysOfAnInstanceOutlastItsMetadataService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c cloud
		b := c.open(t, amazon, instance)
		for range 3 {
			_, err := b.source.keys(t.Context())
			require.NoError(t, err)
			c.setOutage(deny)
			time.Sleep(2 * time.Hour)
		}
	})
}

func TestWaitForTheFirstKeysEndsWithTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cloud{outage: func(r *http.Request) (*http.Response, error) {
			<-t.Context().Done()
			return deny(r)
		}}
		b := c.open(t, otherStore, agent)
		for _, operation := range operations {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			require.ErrorIs(t, operation(ctx, b), context.DeadlineExceeded)
			cancel()
		}
		require.Len(t, c.asked, 1)
	})
}

func TestHelperRunsOnceForKeysWithoutExpiration(t *testing.T) {
	runs := filepath.Join(t.TempDir(), "runs")
	profile := withConfig(t, "[default]\ncredential_process = "+helper(t, "helper", "echo run >>"+runs))
	synctest.Test(t, func(t *testing.T) {
		var c cloud
		b := c.open(t, otherStore, profile)
		for range 10 {
			require.Equal(t, "helper", c.write(t, b))
			time.Sleep(time.Hour)
		}
	})
	text, err := os.ReadFile(runs)
	require.NoError(t, err)
	require.Equal(t, "run\n", string(text))
}

// From its second run on, the helper waits for a line from a named pipe.
func TestHelperHangsAtARenewal(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	script := `more=', "Expiration": "2200-01-01T00:00:00Z"'; if [ -e ` + pipe + ` ]; then read line <` + pipe + `; set -- $line; fi`
	var c cloud
	b := c.open(t, otherStore, withConfig(t, "[default]\ncredential_process = "+helper(t, "helper", script)))
	require.Equal(t, "helper", c.write(t, b))
	require.NoError(t, exec.Command("mkfifo", pipe).Run())
	b.source.renewAt = time.Now()
	require.Equal(t, "helper", c.write(t, b))

	b.source.mu.Lock()
	renewal := b.source.renewal
	b.source.mu.Unlock()
	require.NotNil(t, renewal, "the request has waited for the helper")
	toHelper, err := os.OpenFile(pipe, os.O_WRONLY, 0) // returns once the helper reads
	require.NoError(t, err)
	require.Equal(t, "helper", c.write(t, b))
	io.WriteString(toHelper, "2\n")
	require.NoError(t, toHelper.Close())
	<-renewal
	require.Equal(t, "helper2", c.write(t, b))
}

func TestKeysInAProfileAreReadAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := saved(t, "[default]\n"+baseKeys)
		var c cloud
		b := c.open(t, otherStore, "AWS_SHARED_CREDENTIALS_FILE="+file, agent)
		require.Equal(t, "base", c.write(t, b))
		for _, step := range []struct{ text, signer string }{
			{"", "base"}, // not the container
			{"[default]\naws_access_key_id = rotated\naws_secret_access_key = HIDDEN\n", "rotated"},
		} {
			savedAs(t, file, step.text)
			time.Sleep(rereadInterval)
			require.Equal(t, step.signer, c.write(t, b))
		}
		require.Equal(t, "[credential] [credential]", b.source.redact("base rotated"))
	})
}
