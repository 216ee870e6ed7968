package schemaregistry

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

func TestInvalidURLIsNotQuoted(t *testing.T) {
	password := secret.New("hunter2")
	for _, cfg := range []Config{
		{URL: ""}, {URL: "u:hunter2@host"}, {URL: "file:///hunter2"}, {URL: "http://u:hunter2@"},
		{URL: "http://u:hunter2%@host"}, {URL: "http://u:hunter2/@host"}, {URL: "http://u:1/hunter2@host"},
		{URL: "http://u:1?hunter2@host"}, {URL: "http://u:1#hunter2@host"}, {URL: "http://u:hunter2@a,http://b"},
		{URL: "http://host", Password: password}, {URL: "http://u:hunter2@host", Password: password},
		{URL: "http://u:hunter2@host", RootCAs: x509.NewCertPool()},
	} {
		if _, err := New(cfg); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got the error %v, want one without the password", cfg.URL, err)
		}
	}
}

func TestRequestHasCredentialsAndPathOverTLS(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "u" || password != "hunter2/" {
			http.Error(w, "wrong password "+password, http.StatusUnauthorized)
			return
		}
		http.StripPrefix("/apis/v7", fakeregistry.New()).ServeHTTP(w, r)
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	url := func(user string) string { return fmt.Sprintf("https://%s@%s/apis/v7/", user, server.Listener.Addr()) }
	for _, c := range []struct {
		cfg  Config
		want string
	}{
		{Config{URL: url("u:hunter2%2F"), RootCAs: roots}, "<nil>"},
		{Config{URL: url("u"), Password: secret.New("hunter2/"), RootCAs: roots}, "<nil>"},
		{Config{URL: url("u:hunter2"), RootCAs: roots}, "check the registry's user and password"},
		{Config{URL: url("u:hunter2"), RootCAs: x509.NewCertPool()}, "unknown authority"},
	} {
		d, err := New(c.cfg)
		if err != nil {
			t.Fatal(err)
		}
		_, err = d.Decode(t.Context(), valueOf(payment.Avro()))
		d.Close()
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "hunter2") {
			t.Errorf("%s: got the error %v, want %q without the password", c.cfg.URL, err, c.want)
		}
	}
}

// Only a failure that every request has may make a reader wait.
func TestUnusableResponses(t *testing.T) {
	for _, c := range []struct {
		status     int
		body, want string
		// Whether the registry counts as unavailable, if it responds like this for all or for one ID.
		forAll, forOne bool
	}{
		{status: 302, body: "", want: "redirects are not followed", forAll: true, forOne: false},
		{status: 401, body: "", want: "user and password", forAll: true, forOne: false},
		{status: 500, body: `{"error_code":50001}`, want: "500", forAll: true, forOne: false},
		{status: 408, body: "", want: "408", forAll: true, forOne: true},
		{status: 429, body: "", want: "429", forAll: true, forOne: true},
		{status: 503, body: "", want: "503", forAll: true, forOne: true},
		{status: 200, body: "<html>", want: "not a schema", forAll: false, forOne: false},
		{status: 200, body: "{}", want: "not a schema", forAll: false, forOne: false},
		{status: 200, body: strings.Repeat("[", 1e5), want: "not a schema", forAll: false, forOne: false},
		{status: 200, body: strings.Repeat(" ", 2*schemaBytesMax+1), want: "above the limit", forAll: false, forOne: false},
		{status: 400, body: "", want: "400", forAll: false, forOne: false},
		{status: 403, body: "", want: "403 Forbidden", forAll: false, forOne: false},
		{status: 404, body: "<html>", want: "check the registry's URL", forAll: false, forOne: false},
		{status: 404, body: `{"error_code":404}`, want: "check the registry's URL", forAll: false, forOne: false},
		{status: 404, body: `{"error_code":40403}`, want: "schema 1: not found", forAll: false, forOne: false},
		{status: 422, body: "", want: "422", forAll: false, forOne: false},
	} {
		for path, unavailable := range map[string]bool{"/": c.forAll, "/schemas/ids/1": c.forOne} {
			d, registry := newDecoder(t)
			registry.Intercept(func(w http.ResponseWriter, r *http.Request) {
				if !strings.HasPrefix(r.URL.Path, path) {
					fakeregistry.New().ServeHTTP(w, r)
					return
				}
				w.Header().Set("Location", "/elsewhere")
				w.WriteHeader(c.status)
				io.WriteString(w, c.body)
			})

			for range 5 {
				_, err := d.Decode(t.Context(), valueOf(payment.Avro()))
				if !strings.Contains(fmt.Sprint(err), c.want) || errors.Is(err, ErrUnavailable) != unavailable || registry.Requests() > 3 {
					t.Errorf("%d %.20s below %s: got the error %v after %d requests, want %q", c.status, c.body, path, err, registry.Requests(), c.want)
				}
			}
		}
	}
}

func TestSingleServerErrorIsRetried(t *testing.T) {
	d, registry := newDecoder(t)
	registry.Intercept(func(w http.ResponseWriter, _ *http.Request) {
		registry.Intercept(nil)
		w.WriteHeader(http.StatusInternalServerError)
	})
	checkDecode(t, "after one error", d, payment.Avro(), payment.Decoded())
}
