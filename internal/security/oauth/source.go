package oauth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/kafka/keystore"
)

const (
	redirectsMax   = 5
	headerBytesMax = 64 << 10
	caFileBytesMax = 4 << 20
)

// source is where a key set comes from.
type source struct {
	name  string // for messages; without a URL's credentials and query
	local bool
	open  func(context.Context) (io.ReadCloser, error)
}

func newSource(cfg Config) (source, error) {
	location := cfg.JWKS
	if !strings.Contains(location, "://") {
		if cfg.CAFile != "" {
			return source{}, errors.New("a CA file for the JWKS needs an https URL, not a file")
		}
		return fileSource(location), nil
	}
	u, err := url.Parse(location)
	if err != nil || u.Scheme != "https" || u.Hostname() == "" {
		return source{}, errors.New("invalid JWKS location: must be an https:// URL or the path of a file")
	}
	if u.User != nil {
		return source{}, errors.New("invalid JWKS location: must not contain a user or password")
	}
	client, err := newHTTPClient(cfg)
	if err != nil {
		return source{}, err
	}
	open := func(ctx context.Context) (io.ReadCloser, error) { return get(ctx, client, location) }
	return source{name: "https://" + u.Host + u.EscapedPath(), open: open}, nil
}

// newHTTPClient returns a client for the issuer's servers.
func newHTTPClient(cfg Config) (*http.Client, error) {
	roots, err := readRoots(cfg)
	if err != nil {
		return nil, fmt.Errorf("read the CA file for the JWKS: %w", err)
	}
	return &http.Client{
		Transport: &http.Transport{
			Proxy:                  http.ProxyFromEnvironment,
			TLSClientConfig:        &tls.Config{RootCAs: roots},
			DisableKeepAlives:      true,
			MaxResponseHeaderBytes: headerBytesMax,
		},
		CheckRedirect: checkRedirect,
	}, nil
}

// fileSource hides what would be secret in a URL, because path may be one that lacks its scheme.
func fileSource(path string) source {
	name := secret.HideInLocation(path)
	open := func(context.Context) (io.ReadCloser, error) {
		f, err := os.Open(path)
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
			pathErr.Path = name
			return nil, pathErr
		}
		return f, err
	}
	return source{name: name, local: true, open: open}
}

// readRoots returns nil, which selects the system's roots, if there is no file.
func readRoots(cfg Config) (*x509.CertPool, error) {
	if cfg.CAFile == "" {
		return nil, nil
	}
	f, err := os.Open(cfg.CAFile)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, caFileBytesMax))
	if err != nil {
		return nil, err
	}
	password, err := cfg.CAPassword.Read(func(path string) (io.ReadCloser, error) { return os.Open(path) })
	if err != nil {
		return nil, err
	}
	file, err := keystore.Decode(data, password)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.CAFile, err)
	}
	cas, skipped, err := file.CAs(keystore.Servers)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.CAFile, err)
	}
	for _, err := range skipped {
		cfg.Logger.Warn("skipping a CA for the JWKS", "file", cfg.CAFile, "error", err)
	}
	return keystore.Pool(cas), nil
}

func checkRedirect(next *http.Request, via []*http.Request) error {
	switch {
	case next.URL.Scheme != "https":
		return errors.New("redirect to a URL without https")
	case len(via) > redirectsMax:
		return fmt.Errorf("more than %d redirects", redirectsMax)
	}
	return nil
}

func get(ctx context.Context, client *http.Client, location string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, location, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/jwk-set+json, application/json")
	resp, err := client.Do(req)
	if err != nil {
		return nil, errors.Unwrap(err) // the outer error repeats the URL, which may hold a secret
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("HTTP status %d", resp.StatusCode)
	}
	return resp.Body, nil
}
