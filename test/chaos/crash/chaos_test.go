package main

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

func newFixture() *chaosTest {
	c := newChaosTest(config{producers: 1, seed: 1}, io.Discard)
	c.Partitions = []*harness.Partition{{Topic: rawclient.Topic{Name: "t"}, History: history.New()}}
	c.producers = []*rawproducer.Producer{newProducer(c, 0)}
	return c
}

// fakeClient returns a client that gets these responses in order.
func fakeClient(t *testing.T, responses ...kmsg.Response) *rawclient.Client {
	c, _ := fakebroker.Client(t, responses...)
	return c
}

func producerID(id int64) kmsg.Response {
	a := kmsg.NewPtrInitProducerIDResponse()
	a.ProducerID = id
	return a
}

// The window holds two batches: the first acknowledged at offset 0, the second unacknowledged.
func TestConfirmChecksRetryResponses(t *testing.T) {
	produced := fakebroker.Produced
	for _, test := range []struct {
		name      string
		responses []kmsg.Response
		violation string
		err       error
	}{
		{"same offsets twice", []kmsg.Response{produced(0, 0), produced(0, 7), produced(0, 0), produced(0, 7)}, "", nil},
		{"different offset", []kmsg.Response{produced(0, 8)}, "retry got offset 8", rawproducer.ErrInvalidResponse},
		{"different offset in the second pass", []kmsg.Response{produced(0, 0), produced(0, 7), produced(0, 0), produced(0, 9)},
			"retry got offset 9", rawproducer.ErrInvalidResponse},
		{"out of order", []kmsg.Response{produced(45, -1)}, "error code 45", rawproducer.ErrInvalidResponse},
		{"second out of order", []kmsg.Response{produced(0, 0), produced(45, -1)}, "error code 45", rawproducer.ErrInvalidResponse},
		{"fenced", []kmsg.Response{produced(47, -1)}, "error code 47", rawproducer.ErrInvalidResponse},
		{"unknown topic", []kmsg.Response{produced(3, -1)}, "error code 3", rawproducer.ErrInvalidResponse},
		{"not ready", []kmsg.Response{produced(6, -1), produced(45, -1)}, "", rawproducer.ErrRetry},
		{"timed out", []kmsg.Response{produced(0, 0), produced(7, -1)}, "", rawproducer.ErrRetry},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // in virtual time the producer cannot expire
				c := newFixture()
				p := c.producers[0]
				p.Begin(4, 0)
				if err := p.Ack(p.Next(0), 0); err != nil {
					t.Fatal(err)
				}
				p.Next(0)
				if err := p.Confirm(fakeClient(t, test.responses...)); !errors.Is(err, test.err) {
					t.Errorf("Confirm = %v, want %v", err, test.err)
				}
				wantViolation(t, c, test.violation)
			})
		})
	}
}

func TestFlags(t *testing.T) {
	cfg, err := parseFlags([]string{"--kills", "3", "--duration", "10m", "--seed", "7"})
	if err != nil || cfg.kills != 3 || cfg.duration.Minutes() != 10 || cfg.seed != 7 {
		t.Errorf("%+v, %v", cfg, err)
	}
	for _, args := range [][]string{{"--kills", "0"}, {"--producers", "0"}, {"--topics", "65"}, {"--rate", "-1"}, {"surplus"}} {
		if _, err := parseFlags(args); err == nil {
			t.Errorf("parseFlags(%v) succeeded, want an error", args)
		}
	}
	if cfg, err := parseFlags(nil); err != nil || cfg.seed == 0 || cfg.kills != 20 {
		t.Errorf("defaults: %+v, %v", cfg, err)
	}
}
