package chartcmd

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

const (
	// objectBytesMax limits a response and a file. Kubernetes stores no larger objects.
	objectBytesMax = 3 << 20
	// retryInterval is the pause between two attempts of a Job.
	retryInterval = time.Second
)

var (
	errNotFound = errors.New("not found")
	errExists   = errors.New("already exists")
)

// api is a client of the Kubernetes API, for the objects of one namespace.
type api struct {
	server, accountDir, namespace string
}

// addFlags gives no flag a default, so that a command that is run by hand changes no cluster.
func (a *api) addFlags(flags *pflag.FlagSet) {
	flags.StringVar(&a.server, "api-server", "", "https `URL` of the Kubernetes API")
	flags.StringVar(&a.accountDir, "service-account", "", "`DIR` with the files token and ca.crt")
	flags.StringVar(&a.namespace, "namespace", "", "`NAME` of the release's namespace")
}

func (a *api) validate() error {
	if !strings.HasPrefix(a.server, "https://") || a.accountDir == "" || a.namespace == "" {
		return errors.New("--api-server with https, --service-account and --namespace are required")
	}
	return nil
}

// corePath returns the path of a resource of the core API group, such as "secrets/NAME".
func (a *api) corePath(resource string) string {
	return "/api/v1/namespaces/" + a.namespace + "/" + resource
}

// get decodes an object into result, and reports whether it exists.
func (a *api) get(ctx context.Context, path string, result any) (found bool, err error) {
	body, err := a.send(ctx, http.MethodGet, path, nil)
	if errors.Is(err, errNotFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, json.Unmarshal(body, result)
}

// send makes one request, with object as its body unless that is nil.
func (a *api) send(ctx context.Context, method, path string, object any) (body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()

	var payload []byte
	if object != nil {
		if payload, err = json.Marshal(object); err != nil {
			return nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, a.server+path, bytes.NewReader(payload))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}

	resp, err := a.roundTrip(req)
	if err == nil {
		defer resp.Body.Close()
		body, err = readResponse(resp)
	}
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, path, err)
	}
	return body, nil
}

// roundTrip sends a request as the service account. It reads the token each time, because
// Kubernetes replaces it, and it follows no redirect.
func (a *api) roundTrip(req *http.Request) (*http.Response, error) {
	token, err := cmdutil.ReadPath(filepath.Join(a.accountDir, "token"), objectBytesMax)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))

	ca, err := cmdutil.ReadPath(filepath.Join(a.accountDir, "ca.crt"), objectBytesMax)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, errors.New("ca.crt of the service account has no certificate")
	}

	transport := http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return transport.RoundTrip(req)
}

// readResponse returns the body of a successful response, or else the failure.
func readResponse(resp *http.Response) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(resp.Body, objectBytesMax))
	switch {
	case err != nil:
		return nil, err
	case resp.StatusCode == http.StatusOK, resp.StatusCode == http.StatusCreated:
		return body, nil
	case resp.StatusCode == http.StatusNotFound:
		return nil, errNotFound
	case resp.StatusCode == http.StatusConflict:
		return nil, errExists
	}

	var status struct{ Message string }
	_ = json.Unmarshal(body, &status) // a proxy's response has only its status line
	return nil, fmt.Errorf("%s: %.500s", resp.Status, status.Message)
}

// retry calls attempt until it succeeds or timeout has passed, and returns its last error. Even a
// denial is retried, because a new RoleBinding takes a moment to apply.
func retry(ctx context.Context, timeout time.Duration, attempt func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		if err := attempt(); err == nil || !delay.Sleep(ctx, retryInterval) {
			return err
		}
	}
}
