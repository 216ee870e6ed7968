package shop

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

// A variadic parameter or another result type would keep calls compiling, but not these uses.
var (
	_ interface{ CreateTopic(string, int) }           = (*oncemqtest.Cluster)(nil)
	_ func(*producer.Producer, context.Context) error = (*producer.Producer).Flush
	_ io.Closer                                       = (*producer.Producer)(nil)
)

func TestChargesSurviveFaults(t *testing.T) {
	cluster := oncemqtest.Start(t, oncemqtest.Nodes(3), oncemqtest.Setting("min.insync.replicas", "2"))
	p, err := producer.New(map[string]string{"bootstrap.servers": cluster.BootstrapServers()})
	if err != nil {
		t.Fatal(err)
	}
	faults := []func(){
		cluster.DropNextProduceResponse,
		func() { cluster.Stop(cluster.Leader("payments", 0)) },
	}
	for i, inject := range faults {
		inject()
		if offset, err := Charge(t.Context(), p, "invoice-1", "40.00"); err != nil || offset != int64(i) {
			t.Fatalf("Charge = %d, %v, want offset %d", offset, err, i)
		}
	}
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := Charge(t.Context(), p, "invoice-2", "12.50"); !errors.Is(err, producer.ErrClosed) {
		t.Errorf("Charge after Close = %v, want ErrClosed", err)
	}
	if records, dropped := cluster.Records("payments"), cluster.DroppedProduceResponses(); len(records) != 2 || dropped != 1 {
		t.Errorf("records = %+v after %d dropped responses, want 2 after 1", records, dropped)
	}
}

func TestConflictingProperties(t *testing.T) {
	_, err := producer.New(map[string]string{"bootstrap.servers": "unused.invalid:9092", "enable.idempotence": "true", "acks": "1"})
	if invalid, ok := errors.AsType[*producer.ConfigError](err); !ok || invalid.Key != "acks" || invalid.Value != "1" {
		t.Errorf("New = %v, want a ConfigError for acks=1", err)
	}
}
