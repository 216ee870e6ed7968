package producer

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/oncemqtest"
)

// A record for a deleted topic must not land in the next topic of that name.
func TestProducerOutlivesRecreatedTopic(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	p := open(t, cluster.BootstrapServers(), eager)
	if err := <-sendLater(t, p, "old"); err != nil {
		t.Fatal(err)
	}
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(cluster.Addrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	if _, err := admin.DeleteTopic(t.Context(), "t"); err != nil {
		t.Fatal(err)
	}
	wantOutcome(t, <-sendLater(t, p, "for the old topic"), ErrNotStored, kerr.UnknownTopicID)
	if err := <-sendLater(t, p, "new"); err != nil {
		t.Fatal(err)
	}
	if records := cluster.Records("t"); len(records) != 1 || string(records[0].Value) != "new" {
		t.Errorf("records = %+v, want only the new one", records)
	}
}

func TestInvalidTopicNameFailsAtOnce(t *testing.T) {
	t.Parallel()
	p := open(t, oncemqtest.Start(t).BootstrapServers(), "")
	_, err := p.Send(t.Context(), Record{Topic: "no spaces"})
	wantOutcome(t, err, ErrNotStored, kerr.InvalidTopicException)
}
