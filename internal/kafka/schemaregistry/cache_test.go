package schemaregistry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// respondAfter returns a handler that responds like a new registry, after a delay.
func respondAfter(delay time.Duration) http.HandlerFunc {
	registry := fakeregistry.New()
	return func(w http.ResponseWriter, r *http.Request) {
		<-time.After(delay)
		registry.ServeHTTP(w, r)
	}
}

func TestCallersShareALookupThatOutlivesTheFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, registry := newDecoder(t)
		registry.Intercept(respondAfter(time.Second))
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := d.Decode(ctx, valueOf(payment.Avro())); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the first caller got %v, want its context's error", err)
		}
		var callers sync.WaitGroup
		for range 200 {
			callers.Go(func() { checkDecode(t, "a later caller", d, payment.Avro(), payment.Decoded()) })
		}
		callers.Wait()
		if registry.Requests() != 1 {
			t.Errorf("%d requests, want 1", registry.Requests())
		}
	})
}

func TestHangingRegistryCostsOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, registry := newDecoder(t)
		checkDecode(t, "before the outage", d, payment.Avro(), payment.Decoded())
		registry.Intercept(hang)
		waitFor := func(records int32) time.Duration {
			start := time.Now()
			for id := range records {
				if _, err := d.Decode(t.Context(), valueOf(fakeregistry.Frame(100+id, nil))); !errors.Is(err, ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("got the error %v, want ErrUnavailable", err)
				}
			}
			return time.Since(start)
		}
		if waited := waitFor(1000); waited != requestTimeout || registry.Requests() != 2 {
			t.Errorf("waited %v for %d requests, want one timeout", waited, registry.Requests()-1)
		}
		time.Sleep(2 * refreshInterval)
		if waited := waitFor(1000); waited != probeWait || registry.Requests() != 3 {
			t.Errorf("later, waited %v for %d requests, want one short wait", waited, registry.Requests()-2)
		}
		for range 3 {
			time.Sleep(refreshInterval)
			checkDecode(t, "a cached schema in the outage", d, payment.Avro(), payment.Decoded())
		}
		registry.Intercept(nil)
		time.Sleep(requestTimeout + retryInterval)
		checkDecode(t, "after the outage", d, payment.Protobuf(), payment.Decoded())
		checkDecode(t, "after the outage", d, payment.JSON(), payment.Decoded())
	})
}

// Each response comes in time, but all of them together do not.
func TestSlowReferencesDoNotStopOtherSchemas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, registry := newDecoder(t)
		registry.Intercept(func(w http.ResponseWriter, _ *http.Request) {
			<-time.After(900 * time.Millisecond)
			fmt.Fprintf(w, `{"schema":"1","references":[{"subject":"s","version":%d}]}`, registry.Requests())
		})
		start := time.Now()
		if _, err := d.Decode(t.Context(), valueOf(payment.Avro())); err == nil || errors.Is(err, ErrUnavailable) || time.Since(start) > lookupTimeout+time.Second {
			t.Errorf("got the error %v after %v, want one that lets a reader go on", err, time.Since(start))
		}
		registry.Intercept(nil)
		checkDecode(t, "another schema", d, payment.JSON(), payment.Decoded())
	})
}

func TestUnknownIDIsAskedForAgainLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, registry := newDecoder(t)
		data := fakeregistry.Frame(4, nil)
		for range 3 {
			if _, err := d.Decode(t.Context(), valueOf(data)); !errors.Is(err, ErrUnknownSchema) || registry.Requests() != 1 {
				t.Errorf("got the error %v after %d requests, want ErrUnknownSchema after one", err, registry.Requests())
			}
		}
		registry.Register("s", fakeregistry.Schema{Text: `"null"`})
		time.Sleep(retryInterval)
		checkDecode(t, "once it is registered", d, data, "null")
	})
}

func TestSchemaIsRefreshedButSurvivesAServerError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, registry := newDecoder(t)
		data := fakeregistry.Frame(registry.Register("s", fakeregistry.Schema{Text: `"int"`}), []byte{0})
		checkDecode(t, "at first", d, data, "0")
		before := "0"
		for _, c := range []struct {
			status int
			want   string
		}{{403, "0"}, {200, "false"}, {500, "false"}} {
			registry.Intercept(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(c.status)
				io.WriteString(w, `{"schema":"\"boolean\""}`)
			})
			time.Sleep(refreshInterval)
			checkDecode(t, "during the refresh", d, data, before)
			synctest.Wait()
			checkDecode(t, "after the refresh", d, data, c.want)
			before = c.want
		}
	})
}

// A search reads 1,000 longs with new IDs each second, and now and then a real record.
func TestEndlessIDsNeitherFloodTheRegistryNorHideARealOne(t *testing.T) {
	for _, latency := range []time.Duration{time.Millisecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			d, registry := newDecoder(t)
			registry.Intercept(respondAfter(latency))
			const seconds = 30
			start, found := time.Now(), 0
			for id := range int32(1000 * seconds) {
				if _, err := d.Decode(t.Context(), valueOf(fakeregistry.Frame(1000+id, []byte("abc")))); err == nil || errors.Is(err, ErrUnavailable) {
					t.Fatalf("got the error %v, want one that lets a search go on", err)
				}
				if id%100 == 99 {
					if _, err := d.Decode(t.Context(), valueOf(payment.Avro())); err == nil {
						found++
					}
					time.Sleep(100 * time.Millisecond)
				}
			}
			if waited := time.Since(start) - seconds*time.Second; waited > seconds*time.Second/4 || registry.Requests() > 55+5*seconds || found != 10*seconds {
				t.Errorf("latency %v: waited %v for %d requests, and decoded %d real records", latency, waited, registry.Requests(), found)
			}
		})
	}
}

// Callers pass a record for good unless its error wraps ErrUnavailable.
func TestFailedLookupsOnlyDelayAValidRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, registry := newDecoder(t)
		for id := range int32(1000) {
			d.Decode(t.Context(), valueOf(fakeregistry.Frame(1000+id/2, nil)))
		}
		if _, err := d.Decode(t.Context(), valueOf(payment.Avro())); !errors.Is(err, ErrUnavailable) {
			t.Errorf("got the error %v after %d requests, want ErrUnavailable", err, registry.Requests())
		}
		time.Sleep(time.Second)
		checkDecode(t, "a second later", d, payment.Avro(), payment.Decoded())
	})
}

func TestLookupsInFlightAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, registry := newDecoder(t)
		registry.Intercept(hang)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for id := range int32(1000) {
			d.Decode(ctx, valueOf(fakeregistry.Frame(1+id, nil)))
		}
		synctest.Wait()
		start := time.Now()
		if d.Close(); registry.Requests() != lookupsMax || time.Since(start) > 0 {
			t.Errorf("%d requests, and Close took %v; want %d and no time", registry.Requests(), time.Since(start), lookupsMax)
		}
	})
}

func TestCacheEvictsTheLeastRecentlyUsed(t *testing.T) {
	for memoryBytes, want := range map[int]int{1: cacheEntriesMax, cacheBytesMax / 4: 4} {
		loads := 0
		c := newCache(func(context.Context, schemaKey) (*schema, error) {
			loads++
			return &schema{memoryBytes: memoryBytes}, nil
		}, cacheBytesMax, func() time.Time { return time.Time{} })
		for id := range int32(want + 10) {
			c.get(t.Context(), schemaKey{id: 1 + id}, true)
			c.get(t.Context(), schemaKey{id: 1}, true)
		}
		if c.close(); len(c.entries) != want || loads != want+10 {
			t.Errorf("schemas of %d bytes: %d entries after %d loads, want %d after %d", memoryBytes, len(c.entries), loads, want, want+10)
		}
	}
}
