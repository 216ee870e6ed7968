package producer

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/oncemqtest"
)

// rejectingTopic starts a broker whose topic t has the given keys, each with the value "first".
func rejectingTopic(t *testing.T, keys ...string) *oncemqtest.Cluster {
	t.Helper()
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 1, map[string]string{"dedup.by": "header"})

	p := open(t, cluster.BootstrapServers(), "")
	for _, key := range keys {
		p.SendAsync(t.Context(), Record{Topic: "t", IdempotencyKey: key, Value: []byte("first")}, nil)
	}
	if err := p.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	return cluster
}

// valuesUpTo returns the values of topic t after those of rejectingTopic, up to last.
func valuesUpTo(t *testing.T, cluster *oncemqtest.Cluster, last string) (values []string) {
	t.Helper()
	consumer := kafkatest.NewFranz(t, kgo.SeedBrokers(cluster.Addrs()...), kgo.ConsumeTopics("t"))
	defer consumer.Close()

	for !slices.Contains(values, last) {
		fetches := consumer.PollFetches(t.Context())
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		for _, r := range fetches.Records() {
			if string(r.Value) != "first" {
				values = append(values, string(r.Value))
			}
		}
	}
	return values
}

// The batches are small, so several are in flight and many are buffered behind each conflict.
func TestConflictFailsAloneAndTheOthersKeepTheirOrder(t *testing.T) {
	t.Parallel()
	const records = 2000
	conflicts := []string{"0", "1", "500", "503", "540", "1200", "1998"}

	for name, properties := range map[string]string{
		"idempotent":          "batch.size=1024",
		"compressed":          "batch.size=1024;compression.type=zstd",
		"without idempotence": "batch.size=1024;enable.idempotence=false;retries=0",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := rejectingTopic(t, conflicts...)
			p := open(t, cluster.BootstrapServers(), properties)

			// The key is in a header of the caller's, so the producer does not know that the topic has keys.
			var want, failed []string
			for i := range records {
				key := fmt.Sprint(i)
				if !slices.Contains(conflicts, key) {
					want = append(want, key)
				}

				record := Record{Topic: "t", Value: []byte(key), Headers: []Header{{Key: "idempotency-key", Value: []byte(key)}}}
				p.SendAsync(t.Context(), record, func(_ Metadata, err error) {
					if err == nil {
						return
					}
					failed = append(failed, key)
					if !errors.Is(err, ErrConflict) || !errors.Is(err, ErrNotStored) || !errors.Is(err, kerr.InvalidRecord) {
						t.Errorf("record %s: error = %v, want a conflict that is not stored", key, err)
					}
				})
			}

			if err := p.Flush(t.Context()); err != nil || !slices.Equal(failed, conflicts) {
				t.Fatalf("failed records = %v, error = %v; want %v", failed, err, conflicts)
			}
			if got := valuesUpTo(t, cluster, want[len(want)-1]); !slices.Equal(got, want) {
				t.Errorf("the topic has %v, want all other records once and in order", got)
			}
		})
	}
}

// The response to a retry has no outcomes, so the producer must remember those of the rejection.
func TestConflictFailsAlthoughTheResponseOfItsBatchIsLost(t *testing.T) {
	t.Parallel()
	for _, properties := range []string{"linger.ms=60000", "linger.ms=60000;enable.idempotence=false"} {
		cluster := rejectingTopic(t, "b")
		p := open(t, cluster.BootstrapServers(), properties)
		cluster.DropNextProduceResponse()

		for _, key := range []string{"a", "b", "c"} {
			p.SendAsync(t.Context(), Record{Topic: "t", IdempotencyKey: key, Value: []byte(key)}, nil)
		}
		report, _ := errors.AsType[*FlushError](p.Flush(t.Context()))
		if report == nil || len(report.Failed) != 1 || report.Failed[0].Record.IdempotencyKey != "b" || !errors.Is(report, ErrConflict) {
			t.Errorf("%s: failures = %v, want only the conflict", properties, report)
		}

		if got := valuesUpTo(t, cluster, "c"); !slices.Equal(got, []string{"a", "c"}) || cluster.DroppedProduceResponses() != 1 {
			t.Errorf("%s: the topic has %v after %d lost responses, want a and c after 1", properties, got, cluster.DroppedProduceResponses())
		}
	}
}

// A user without Read learns of ten conflicts. Later ones must neither hold up the valid records, nor
// differ from a duplicate.
func TestValidRecordsAreStoredBeyondTheLimitForAUserWithoutRead(t *testing.T) {
	t.Parallel()
	b := brokertest.Start(t, 1).Broker(1)
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(b.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()

	_, err = admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"dedup.by": new("header")}, "t")
	write := acl.ACL{Resource: acl.Topic("t"), Pattern: acl.Literal, Principal: "User:*", Host: "*", Operation: acl.Write, Permission: acl.Allow}
	describe := write
	describe.Operation = acl.DescribeConfigs
	if err := errors.Join(err,
		b.Node().Execute(t.Context(), &metadata.CreateACLs{ACLs: []acl.ACL{write, describe}}),
		b.Node().Execute(t.Context(), &metadata.SetACLMode{Mode: acl.Enforce}),
	); err != nil {
		t.Fatal(err)
	}

	// send puts a record with the key k between two valid ones, and returns its result.
	p := open(t, b.Addr(), "linger.ms=60000;delivery.timeout.ms=100000;request.timeout.ms=10000;retries=10")
	sends := 0
	send := func(value string) (receipt Receipt, failure error) {
		t.Helper()
		valid := func() {
			sends++
			p.SendAsyncWithReceipt(t.Context(), Record{Topic: "t", IdempotencyKey: fmt.Sprint(sends)}, func(r Receipt, err error) {
				if err != nil || r.Duplicate || r.ConflictUnknown {
					t.Errorf("valid record beside the value %s: %+v, %v; want it stored", value, r, err)
				}
			})
		}

		valid()
		p.SendAsyncWithReceipt(t.Context(), Record{Topic: "t", IdempotencyKey: "k", Value: []byte(value)}, func(r Receipt, err error) {
			receipt, failure = r, err
		})
		valid()
		if err := p.Flush(t.Context()); err != nil || t.Failed() {
			t.Fatalf("flush with the value %s: %v", value, err)
		}
		return receipt, failure
	}

	if _, err := send("stored"); err != nil {
		t.Fatal(err)
	}
	for guess := range 10 {
		if _, err := send(fmt.Sprint(guess)); !errors.Is(err, ErrConflict) {
			t.Fatalf("guess %d: error = %v, want ErrConflict", guess, err)
		}
	}

	wrong, wrongErr := send("other")
	right, rightErr := send("stored")
	if !wrong.ConflictUnknown || !errors.Is(wrongErr, ErrInDoubt) || right != wrong || fmt.Sprint(rightErr) != fmt.Sprint(wrongErr) {
		t.Errorf("beyond the limit, a conflict gets %+v, %v and a duplicate %+v, %v; want the same unknown result", wrong, wrongErr, right, rightErr)
	}
}

// The broker waits for the batch to come again, so a backoff would only delay the valid records.
func TestConflictNeedsNoBackoff(t *testing.T) {
	t.Parallel()
	p := open(t, rejectingTopic(t, "a").BootstrapServers(), noTimeouts)
	if _, err := p.Send(t.Context(), Record{Topic: "t", IdempotencyKey: "b"}); err != nil {
		t.Fatal(err)
	}

	p.mu.Lock()
	p.sender.backoff = func(int) time.Duration {
		t.Error("the producer backs off")
		return 0
	}
	p.mu.Unlock()

	_, err := p.Send(t.Context(), Record{Topic: "t", IdempotencyKey: "a", Value: []byte("other")})
	wantOutcome(t, err, ErrNotStored, ErrConflict)
}
