package verify

import (
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/testutil/nodetest"
	"github.com/oncemq/oncemq/oncemqtest"
)

func connect(t *testing.T, addr string) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(addr))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

func setTransactions(t *testing.T, addr string, on bool) {
	t.Helper()
	results, err := kadm.NewClient(connect(t, addr)).AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: "transactions.enable", Value: new(strconv.FormatBool(on))}})
	if err != nil || results[0].Err != nil {
		t.Fatalf("set transactions.enable: %+v, %v", results, err)
	}
}

// transactionalRun starts a cluster with transactions, and returns the options of the shortest run.
func transactionalRun(t *testing.T, nodes int) Options {
	t.Helper()
	addrs := oncemqtest.Start(t, oncemqtest.Nodes(nodes), oncemqtest.Setting("transaction.state.log.num.partitions", "2")).Addrs()
	setTransactions(t, addrs[0], true)

	// Only the node that has responded is sure to have applied the change.
	for _, addr := range addrs {
		node := connect(t, addr).SeedBrokers()[0]
		nodetest.Eventually(t, addr+" offers transactions", func() bool {
			versions, err := (&kmsg.ApiVersionsRequest{ClientSoftwareName: "test", ClientSoftwareVersion: "1"}).RequestWith(t.Context(), node)
			return err == nil && kversion.FromApiVersionsResponse(versions).HasKey(int16(kmsg.EndTxn))
		})
	}

	o := shortRun(t, addrs[0])
	o.Topic.Partitions, o.Transactions = 3, true
	return o
}

// A cluster that has had transactions still offers their APIs after they are turned off.
func TestDisabledTransactionsNameTheSetting(t *testing.T) {
	t.Parallel()
	never := shortRun(t, oncemqtest.Start(t).Addrs()...)
	never.Transactions = true
	formerly := transactionalRun(t, 1)
	mustRun(t, formerly)
	setTransactions(t, formerly.Brokers[0], false)

	// The name gives the run its own transactional IDs, as in the command. Those of the first run are
	// still accepted until their last markers are confirmed.
	formerly.Topic.Name = "second"
	for _, o := range []Options{never, formerly} {
		o.Timeout = time.Hour // the failure must not be a timeout
		mustFail(t, o, "transactions.enable")
	}
}
