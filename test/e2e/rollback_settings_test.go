//go:build soak

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Values outside the first release's ranges neither stop it nor make it fall back to a default that
// deletes records. They are exact again after the upgrade.
func TestRollbackAndUpgradeKeepsWideSettings(t *testing.T) {
	t.Parallel()
	const forever = "9223372036854775807"
	released, data := buildRelease(t, brokerproc.FirstRelease), t.TempDir()
	start := func(binary string, set ...string) *settingEnv {
		b, err := brokerproc.Start(brokerproc.Config{Binary: binary, Data: data, Set: append(set, frequentChecks...)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = b.Kill() }) // fails if the broker has stopped
		if _, err := b.AwaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		return &settingEnv{t: t, b: b, c: dial(t, b)}
	}
	terminate(t, start(released).b) // creates the cluster at version 1
	s := start(oncemq(t))
	set := func(kind kmsg.ConfigResourceType, resource string, configs map[string]string) {
		for name, value := range configs {
			code, text := alter(t, s.c, kind, resource, name, value)
			s.must(code == 0, "%s=%s: %d %s", name, value, code, text)
		}
	}
	set(kmsg.ConfigResourceTypeBroker, "", map[string]string{"log.retention.bytes": "-2", "log.flush.interval.ms": "1"})
	kept := map[string]string{
		"retention.ms": forever, "segment.ms": forever, "max.message.bytes": "2147483647", "compression.type": "lz4", "flush.ms": "0",
	}
	history, control := newTopic(t, s.c, 1), newTopic(t, s.c, 1)
	set(kmsg.ConfigResourceTypeTopic, history.Name, kept)
	s.topic = history
	s.send(1, 10, time.Now().Add(-30*24*time.Hour))
	terminate(t, s.b)

	s = start(released, "log.retention.ms=1", "log.retention.bytes=1")
	for range 2 { // the second deletion proves that a whole retention check has passed
		next := produce(t, s.c, control, rawclient.Plain([]byte("x")).Bytes()).Base + 1
		eventually(t, func() (bool, string) {
			first, _, err := s.c.Offsets(control, 0)
			return err == nil && first == next, fmt.Sprintf("log start offset %d, %v", first, err)
		})
	}
	mustStore(t, s.c, history, rawclient.Plain(make([]byte, 2<<20)).Bytes(), 1)
	first, end, err := s.c.Offsets(history, 0)
	s.must(err == nil && first == 0 && end == 2, "after the rollback: records %d to %d, %v, want 0 to 2", first, end, err)
	kept["segment.ms"] = "86400000"
	set(kmsg.ConfigResourceTypeTopic, history.Name, map[string]string{"segment.ms": kept["segment.ms"]})
	terminate(t, s.b)

	s = start(oncemq(t))
	for name, want := range kept {
		got := s.describedOf(kmsg.ConfigResourceTypeTopic, history.Name, name)
		s.must(got == want, "after the upgrade: %s=%s, want %s", name, got, want)
	}
}
