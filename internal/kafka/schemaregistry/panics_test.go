package schemaregistry

import (
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// faultyRegistry panics when it is asked for schema 99.
type faultyRegistry struct{ *fakeregistry.Registry }

func (f faultyRegistry) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path == "/schemas/ids/99" {
		panic("planted")
	}
	return f.Registry.RoundTrip(r)
}

func TestPanicFailsOnlyItsRecord(t *testing.T) {
	guard := panics.NewGuard(slog.New(slog.DiscardHandler), time.Now)
	d, err := New(Config{URL: "http://registry.invalid", Transport: faultyRegistry{fakeregistry.New()}, Panics: guard})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()

	large := append(payment.Avro(), make([]byte, smallPayloadBytesMax)...)
	s, err := d.cache.get(t.Context(), valueOf(large).frame().key, true)
	if err != nil {
		t.Fatal(err)
	}
	s.decode = func([]byte, *limits) ([]byte, error) { panic("planted") }

	for name, data := range map[string][]byte{"lookup": {0, 0, 0, 0, 99}, "decoding": large} {
		if _, err := d.Decode(t.Context(), valueOf(data)); err == nil || !strings.Contains(err.Error(), "internal error: planted") {
			t.Errorf("%s: error = %v, want the panic", name, err)
		}
	}
	if n := guard.Count(panics.Schema); n != 2 || len(d.large) != 0 {
		t.Errorf("counted %d panics, and %d turns are still taken; want 2 and 0", n, len(d.large))
	}
	if _, err := d.Decode(t.Context(), valueOf(payment.Protobuf())); err != nil {
		t.Errorf("a record of another schema: %v", err)
	}
}
