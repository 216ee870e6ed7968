//go:build integration

package main

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

func newKafkaFixture(t *testing.T) *chaosTest {
	t.Helper()
	c := newFixture(t)
	c.cfg.kafka = true
	c.Tolerate()
	c.pool = newPool(c)
	c.producers[0] = newProducer(c, 0)
	return c
}

func TestKafkaNeedsJavaAndMaven(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	r := chaos.New("", io.Discard)
	r.Dir = t.TempDir()
	err := run(t.Context(), r, config{kafka: true, nodes: 3, partitions: 1, producers: 1})
	if err == nil || !strings.Contains(err.Error(), "java (17 or later) and mvn are needed for Apache Kafka") {
		t.Errorf("%v", err)
	}
}

// With one acknowledged and one unacknowledged batch, the producer reacts to each error as a client
// would: it retries or starts over. Rejections are counted and are not violations.
func TestKafkaRejectionsAreCounted(t *testing.T) {
	for _, test := range []struct {
		name       string
		responses  []kmsg.Response
		counted    rejection
		err        error
		startsOver bool
	}{
		{"acknowledged batch out of order", []kmsg.Response{fakebroker.Produced(45, -1)}, rejection{45, ackedRetry}, rawproducer.ErrInvalidResponse, true},
		{"unacknowledged batch out of order", []kmsg.Response{fakebroker.Produced(0, 0), fakebroker.Produced(45, -1)}, rejection{45, unackedRetry}, rawproducer.ErrInvalidResponse, true},
		{"unknown producer ID", []kmsg.Response{fakebroker.Produced(59, -1)}, rejection{59, ackedRetry}, rawproducer.ErrInvalidResponse, true},
		{"unknown topic", []kmsg.Response{fakebroker.Produced(3, -1), fakebroker.Produced(6, -1)}, rejection{3, ackedRetry}, rawproducer.ErrRetry, false},
		{"storage error", []kmsg.Response{fakebroker.Produced(56, -1), fakebroker.Produced(6, -1)}, rejection{56, ackedRetry}, rawproducer.ErrRetry, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newKafkaFixture(t)
			p := c.producers[0]
			p.Begin(4, 0)
			if err := p.Ack(p.Next(0), 0); err != nil {
				t.Fatal(err)
			}
			p.Next(0).Attempts = 1
			conn, _ := fakebroker.Client(t, test.responses...)
			if err := p.Confirm(conn); !errors.Is(err, test.err) {
				t.Errorf("Confirm = %v, want %v", err, test.err)
			}
			if len(c.rejections) != 1 || c.rejections[test.counted] != 1 {
				t.Errorf("rejections = %v, want one %v", c.rejections, test.counted)
			}
			if startsOver := !p.HasID() && len(p.Unacked()) == 0 && p.Name() == rawproducer.NameStep; startsOver != test.startsOver {
				t.Errorf("started over = %v, want %v", startsOver, test.startsOver)
			}
			fakebroker.WantError(t, c.Err(), "")
		})
	}
}

// The history check counts a retry with a different offset, and the run continues.
func TestKafkaOffsetMismatchIsCounted(t *testing.T) {
	c := newKafkaFixture(t)
	p := c.producers[0]
	p.Begin(4, 0)
	s := p.Next(0)
	if err := p.Ack(s, 0); err != nil {
		t.Error(err)
	}
	if err := p.Ack(s, 9); !errors.Is(err, rawproducer.ErrInvalidResponse) || p.HasID() {
		t.Errorf("second Ack = %v with HasID %v, want an invalid response and no ID", err, p.HasID())
	}
	c.Partitions[0].History.Read(history.Read{})
	if c.Partitions[0].History.Check().Contradicted == 0 || len(c.Findings()) != 1 {
		t.Errorf("%v, %v", c.Partitions[0].History.Check(), c.Findings())
	}
	fakebroker.WantError(t, c.Err(), "")
}

func TestRejectionsString(t *testing.T) {
	r := rejections{{45, ackedRetry}: 14, {45, firstAttempt}: 1, {-77, probeBatch}: 2}
	const want = "first attempts rejected with 45 (OUT_OF_ORDER_SEQUENCE_NUMBER): 1\n" +
		"probe batches rejected with -77 (UNKNOWN_SERVER_ERROR): 2\n" +
		"retries of acknowledged batches rejected with 45 (OUT_OF_ORDER_SEQUENCE_NUMBER): 14\n"
	if got := r.String(); got != want {
		t.Errorf("printed\n%swant\n%s", got, want)
	}
}

// A run against Kafka has no compacted topic, and no other test reaches its report.
func TestKafkaReportEndsWithTheHistoryCheck(t *testing.T) {
	c := newKafkaFixture(t)
	var out strings.Builder
	c.Out = &out

	if err := c.kafkaReport(); err != nil || !strings.Contains(out.String(), "0 lost") {
		t.Errorf("kafkaReport = %v, want the result of the history check in:\n%s", err, &out)
	}
}
