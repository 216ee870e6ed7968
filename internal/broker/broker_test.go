package broker_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

func testConfig(t *testing.T) broker.Config {
	return broker.Config{
		Dir: filepath.Join(t.TempDir(), "data"), Listen: "127.0.0.1:0", HTTP: "127.0.0.1:0",
		DiskReserveBytes: 4096,
		OnFatal:          func(err error) { t.Errorf("fatal broker error: %v", err) },
	}
}

// start starts a broker that is closed when the test ends. Its startup context ends at once, which
// must not stop it.
func start(t *testing.T, cfg broker.Config) *broker.Broker {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	b, err := broker.Start(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Errorf("Close() = %v", err)
		}
	})
	return b
}

// roundTrip produces value to the topic "t" and returns the topic's values up to that record.
func roundTrip(t *testing.T, b *broker.Broker, value string) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client := kafkatest.NewFranz(t, kgo.SeedBrokers(b.Addr()), kgo.AllowAutoTopicCreation(),
		kgo.ConsumeTopics("t"), kgo.MetadataMinAge(50*time.Millisecond))
	defer client.Close()
	if err := client.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte(value)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	var values []string
	for !slices.Contains(values, value) {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	return values
}

func httpGet(t *testing.T, b *broker.Broker, path string) (status int, body string) {
	t.Helper()
	response, err := http.Get("http://" + b.HTTPAddr() + path)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(content)
}

func TestTwoBrokersInOneProcessAreIndependent(t *testing.T) {
	brokers := []*broker.Broker{start(t, testConfig(t)), start(t, testConfig(t))}
	for i, b := range brokers {
		value := fmt.Sprint("record ", i)
		if got, want := roundTrip(t, b, value), []string{value}; !slices.Equal(got, want) {
			t.Errorf("broker %d: values = %q, want %q", i, got, want)
		}
		if status, _ := httpGet(t, b, "/readyz"); status != http.StatusOK {
			t.Errorf("broker %d: /readyz = %d, want 200", i, status)
		}
		const want = "\noncemq_stored_records_total 1\n"
		if _, metrics := httpGet(t, b, "/metrics"); !strings.Contains(metrics, want) {
			t.Errorf("broker %d: /metrics does not contain %q", i, want)
		}
	}
	if err := brokers[0].Close(); err != nil {
		t.Fatal(err)
	}
	if got, want := roundTrip(t, brokers[1], "later"), []string{"record 1", "later"}; !slices.Equal(got, want) {
		t.Errorf("after closing the other broker: values = %q, want %q", got, want)
	}
}

func TestCloseReleasesDirectoryAndKeepsRecords(t *testing.T) {
	cfg := testConfig(t)
	cfg.HTTP = ""
	var states []bool
	cfg.OnReady = func(ready bool) { states = append(states, ready) }
	b := start(t, cfg)
	roundTrip(t, b, "first")
	if _, err := broker.Start(t.Context(), cfg); !errors.Is(err, datadir.ErrInUse) {
		t.Errorf("second Start on the same directory = %v, want %v", err, datadir.ErrInUse)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	<-b.Done()
	if want := []bool{true, false}; !slices.Equal(states, want) {
		t.Errorf("OnReady calls = %v, want %v", states, want)
	}
	if got, want := roundTrip(t, start(t, cfg), "second"), []string{"first", "second"}; !slices.Equal(got, want) {
		t.Errorf("after a restart: values = %q, want %q", got, want)
	}
}

func TestFailedStartLeavesDirectoryUntouched(t *testing.T) {
	held := ostest.Listen(t)
	taken := held.Addr().String()
	for want, change := range map[string]func(*broker.Config){
		"are required":           func(c *broker.Config) { c.OnFatal = nil },
		"need PeerListen":        func(c *broker.Config) { c.Founders = []string{taken} },
		"for num.partitions":     func(c *broker.Config) { c.Settings = map[string]string{"num.partitions": "0"} },
		"unknown setting":        func(c *broker.Config) { c.Settings = map[string]string{"no.such.setting": "1"} },
		"for disk.reserve.bytes": func(c *broker.Config) { c.DiskReserveBytes = -1 },
		"kafka listener":         func(c *broker.Config) { c.Listen = taken },
		"http listener":          func(c *broker.Config) { c.HTTP = taken },
		"peer listener":          func(c *broker.Config) { c.PeerListen, c.Founders = taken, []string{taken} },
	} {
		cfg := testConfig(t)
		change(&cfg)
		if _, err := broker.Start(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Start() = %v, want an error containing %q", err, want)
		}
		if _, err := os.Lstat(cfg.Dir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: Lstat(data directory) = %v, want %v", want, err, os.ErrNotExist)
		}
	}
}
