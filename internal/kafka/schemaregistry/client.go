package schemaregistry

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
)

const requestTimeout = 3 * time.Second

// outageError is a failure that a request for any other schema would have too.
type outageError struct{ reason string }

func (e outageError) Error() string { return ErrUnavailable.Error() + ": " + e.reason }
func (outageError) Unwrap() error   { return ErrUnavailable }

// rejection is a response without a schema that concerns only its request.
type rejection struct {
	reason string
	// ambiguous means that a registry also responds like this when it serves no request at all.
	ambiguous bool
}

func (e rejection) Error() string { return "the schema registry did not return it: " + e.reason }

// document is a schema as the registry's REST API returns it.
type document struct {
	// Subject has its context, if that is not the default one. ID and Version are set only in the
	// response for a version of a subject.
	Subject string `json:"subject"`
	ID      *int32 `json:"id"`
	Version int32  `json:"version"`

	Schema     string      `json:"schema"`
	Type       string      `json:"schemaType"` // empty for Avro
	References []reference `json:"references"`
	// RuleSet is parsed only for encoding, so that an unknown form of it cannot stop a reader.
	RuleSet json.RawMessage `json:"ruleSet"`
}

// reference names a schema that another one uses.
type reference struct {
	Name    string `json:"name"` // in Protobuf, the path of the import
	Subject string `json:"subject"`
	Version int32  `json:"version"`
}

// within returns the subject of r, which is in its parent's context unless it names another.
func (r reference) within(parentSubject string) string {
	const contextStart = ":."
	name, qualified := strings.CutPrefix(parentSubject, contextStart)
	name, _, _ = strings.Cut(name, ":")
	subject := strings.TrimPrefix(r.Subject, contextStart+":") // the default context
	if !qualified || name == "" || strings.HasPrefix(subject, contextStart) {
		return r.Subject
	}
	return contextStart + name + ":" + subject
}

// client calls the registry's REST API. The client of franz-go's package sr would read responses
// without a limit, and its errors quote their bodies, which could repeat the credentials.
type client struct {
	http     *http.Client
	base     string // without credentials
	user     string
	password secret.Value
	limits   *limits
}

// newClient validates the URL. Its errors quote no part of it, since a malformed URL can have its
// password anywhere.
func newClient(cfg Config) (*client, error) {
	u, err := url.Parse(cfg.URL)
	switch {
	case err != nil || strings.Contains(u.Path, "@") || strings.ContainsAny(cfg.URL, "?#"):
		return nil, errors.New("invalid URL: must be http[s]://[USER[:PASSWORD]@]HOST[:PORT][/PATH], with special characters percent-encoded")
	case u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return nil, errors.New("invalid URL: must begin with http:// or https:// and a host")
	case strings.Contains(u.Host+u.Path, ","):
		return nil, errors.New("invalid URL: must be one address, not a list")
	case cfg.RootCAs != nil && u.Scheme != "https":
		return nil, errors.New("a CA file needs an https URL")
	}
	c := &client{user: u.User.Username(), password: cfg.Password, limits: limitsFor(cfg.Memory)}
	switch password, inURL := u.User.Password(); {
	case !cfg.Password.IsEmpty() && (inURL || c.user == ""):
		return nil, errors.New("a password file needs a URL with a user and no password, such as https://USER@HOST")
	case inURL:
		c.password = secret.New(password)
	}
	u.User = nil
	c.base = strings.TrimRight(u.String(), "/")
	if cfg.Transport == nil {
		cfg.Transport = &http.Transport{
			Proxy:           http.ProxyFromEnvironment,
			TLSClientConfig: &tls.Config{RootCAs: cfg.RootCAs}, TLSHandshakeTimeout: requestTimeout,
			MaxConnsPerHost: 16, IdleConnTimeout: 30 * time.Second, MaxResponseHeaderBytes: 64 << 10,
		}
	}
	c.http = &http.Client{
		Transport: cfg.Transport, Timeout: requestTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c, nil
}

// byKey sends the subject with an ID, as Confluent's deserializers do. The registry then prefers the
// context in which that subject has the ID.
func (c *client) byKey(ctx context.Context, key schemaKey) (document, error) {
	if key.byGUID {
		return c.get(ctx, "/schemas/guids/"+key.String())
	}
	return c.get(ctx, fmt.Sprintf("/schemas/ids/%d?subject=%s", key.id, url.QueryEscape(key.subject())))
}

// latestVersion stands for the newest version of a subject.
const latestVersion = -1

// byVersion returns a version of a subject. With deleted, it also finds a soft-deleted one.
func (c *client) byVersion(ctx context.Context, subject string, version int32, deleted bool) (document, error) {
	// A server would resolve a subject of dots as a relative path, even if it is escaped.
	if subject == "" || subject == "." || subject == ".." || len(subject) > 2*nameBytesMax {
		return document{}, errors.New("invalid subject")
	}

	name := strconv.Itoa(int(version))
	if version == latestVersion {
		name = "latest"
	}
	path := "/subjects/" + url.PathEscape(subject) + "/versions/" + name
	if deleted {
		path += "?deleted=true"
	}

	doc, err := c.get(ctx, path)
	if doc.Subject == "" {
		doc.Subject = subject
	}
	return doc, err
}

// get requests one schema. A rejection wraps ErrUnavailable only if the registry rejects another
// request too, so that one schema cannot hold up a reader for good.
func (c *client) get(ctx context.Context, path string) (document, error) {
	doc, err := c.request(ctx, path)
	failure, _ := errors.AsType[rejection](err)
	if !failure.ambiguous {
		return doc, err
	}

	// The list of schema types is no schema, so even a working registry yields a rejection.
	_, err = c.request(ctx, "/schemas/types")
	if control, _ := errors.AsType[rejection](err); control.ambiguous || errors.Is(err, ErrUnavailable) {
		return document{}, outageError{failure.reason}
	}
	return c.request(ctx, path) // the registry may have just recovered
}

// request sends one request. Its errors quote no response body, which could repeat the credentials.
func (c *client) request(ctx context.Context, path string) (document, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base+path, nil)
	if err != nil {
		return document{}, outage(err)
	}
	request.Header.Set("Accept", "application/vnd.schemaregistry.v1+json, application/json")
	if c.user != "" || !c.password.IsEmpty() {
		request.SetBasicAuth(c.user, c.password.Reveal())
	}
	response, err := c.http.Do(request)
	if err != nil {
		return document{}, outage(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, int64(c.limits.responseBytes())+1))
	if err != nil {
		return document{}, outage(err)
	}
	if len(body) > c.limits.responseBytes() {
		return document{}, c.limits.schemaTooLarge()
	}
	return parseResponse(response.StatusCode, body)
}

func parseResponse(status int, body []byte) (document, error) {
	var parsed struct {
		document
		ErrorCode int `json:"error_code"`
	}
	// Each reference takes far more memory than its shortest form, so count them first.
	var counted struct{ References []struct{} }
	if json.Unmarshal(body, &counted) != nil {
		body = nil
	} else if len(counted.References) > referencesMax {
		return document{}, errTooManyReferences
	}
	valid := json.Unmarshal(body, &parsed) == nil
	text := strings.TrimSpace(fmt.Sprintf("HTTP status %d %s", status, http.StatusText(status)))
	switch {
	case status == http.StatusOK && valid && parsed.Schema != "":
		return parsed.document, nil
	case status == http.StatusOK:
		return document{}, rejection{reason: "the response is not a schema; check the registry's URL"}
	case status == http.StatusNotFound && parsed.ErrorCode/100 == http.StatusNotFound:
		return document{}, ErrUnknownSchema
	case status == http.StatusNotFound:
		return document{}, rejection{reason: text + "; check the registry's URL"}
	case status == http.StatusUnauthorized:
		return document{}, rejection{reason: text + "; check the registry's user and password", ambiguous: true}
	case status/100 == 3:
		return document{}, rejection{reason: text + "; redirects are not followed", ambiguous: true}
	case status == http.StatusRequestTimeout || status == http.StatusTooManyRequests || status > http.StatusInternalServerError:
		return document{}, outageError{text}
	}
	return document{}, rejection{reason: text, ambiguous: status == http.StatusInternalServerError}
}

// outage describes a failed request without its URL. It does not wrap err, so that a caller cannot
// mistake a timeout for the end of its own context.
func outage(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	if e, ok := err.(interface{ Timeout() bool }); ok && e.Timeout() {
		return outageError{"the request timed out"}
	}
	return outageError{fmt.Sprintf("%.300s", err)}
}
