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
		_, err = d.Decode(t.Context(), payment.Avro())
		d.Close()
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "hunter2") {
			t.Errorf("%s: got the error %v, want %q without the password", c.cfg.URL, err, c.want)
		}
	}
}

func TestUnusableResponses(t *testing.T) {
	for _, c := range []struct {
		status      int
		body, want  string
		unavailable bool
	}{
		{302, "", "redirects are not followed", true},
		{200, "<html>", "not a schema", true},
		{200, "{}", "not a schema", true},
		{200, strings.Repeat("[", 1e5), "not a schema", true},
		{404, "<html>", "check the registry's URL", true},
		{404, `{"error_code":404}`, "check the registry's URL", true},
		{404, `{"error_code":40403}`, "schema 1: not found", false},
		{403, "", "403 Forbidden", true},
		{503, "", "503", true},
		{200, strings.Repeat(" ", 2*schemaBytesMax+1), "above the limit", false},
	} {
		d, registry := newDecoder(t)
		registry.Intercept(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(c.status)
			io.WriteString(w, c.body)
		})
		for range 2 {
			_, err := d.Decode(t.Context(), payment.Avro())
			if !strings.Contains(fmt.Sprint(err), c.want) || errors.Is(err, ErrUnavailable) != c.unavailable || registry.Requests() != 1 {
				t.Errorf("%d %.20s: got the error %v after %d requests, want %q after one", c.status, c.body, err, registry.Requests(), c.want)
			}
		}
	}
}
