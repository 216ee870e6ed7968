package read

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// slowRegistry responds just in time to count as working.
type slowRegistry struct{ *fakeregistry.Registry }

func (s slowRegistry) RoundTrip(r *http.Request) (*http.Response, error) {
	select {
	case <-time.After(render.RegistryWait * 2 / 3):
		return s.Registry.RoundTrip(r)
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

func TestPageWaitsForASlowRegistryOnlyOnceAndYields(t *testing.T) {
	for contended, want := range map[bool]time.Duration{false: render.RegistryWait, true: adminclient.RetryInterval} {
		synctest.Test(t, func(t *testing.T) {
			schemas, _ := schemaregistry.New(schemaregistry.Config{URL: "http://registry.invalid", Transport: slowRegistry{fakeregistry.New()}})
			defer schemas.Close()
			var p fakeregistry.Payment
			render.Decode(t.Context(), schemas, schemaregistry.NewRecord("t", nil, p.Avro(), nil).Value, 0)
			values := [][]byte{p.JSON(), fakeregistry.Frame(11, nil), p.Protobuf(), p.Avro()}
			got, began := make([]render.Preview, len(values)), time.Now()
			q := Query{Schemas: schemas, Yield: func() bool { return contended }}
			n := decodePage(t.Context(), time.Now, q, len(values), func(ctx context.Context, i int) int {
				got[i].Decode(ctx, schemas, schemaregistry.NewRecord("t", nil, values[i], nil))
				return got[i].Size()
			})
			if waited := time.Since(began); n != len(values) || waited != want || got[2].DecodedValue.Unavailable() == nil || got[3].DecodedValue.JSON == nil {
				t.Errorf("%d records after %v, want all after %v; the last are %+v and %+v", n, waited, want, got[2].DecodedValue, got[3].DecodedValue)
			}
		})
	}
}

func TestPageDecodesAtMostOneRecordInVain(t *testing.T) {
	for _, c := range []struct {
		size          int
		takes         time.Duration
		fit, attempts int
	}{{render.PageBytesMax / 4, 0, 4, 5}, {2 * render.PageBytesMax, 0, 1, 1}, {1, decodeTimeMax / 2, 3, 3}} {
		synctest.Test(t, func(t *testing.T) {
			attempts, q := 0, Query{Schemas: new(schemaregistry.Decoder), Yield: func() bool { return false }}
			fit := decodePage(t.Context(), time.Now, q, scan.RecordsMax, func(context.Context, int) int {
				attempts++
				time.Sleep(c.takes)
				return c.size
			})
			if fit != c.fit || attempts != c.attempts {
				t.Errorf("%+v: %d records fit after %d were decoded", c, fit, attempts)
			}
		})
	}
}
