package broker_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// singleNode is the disk of a node that a test starts several times.
type singleNode struct {
	env node.Env
	log logtest.Buffer
}

func newSingleNode(t *testing.T) *singleNode {
	n := &singleNode{}
	n.env = node.Env{
		FS: memfs.New(), Clock: bubbleClock{}, Random: rand.Reader, Boot: [16]byte{1},
		Logger: n.log.Logger(), Fatal: func(err error) { t.Error(err) },
	}
	return n
}

// open starts the node with a static transactions.enable, or without one if value is empty.
func (n *singleNode) open(t *testing.T, value string) (*broker.Core, error) {
	static := map[string]string{"disk.reserve.bytes": "4096"}
	if value != "" {
		static[settings.TransactionsSetting] = value
	}
	return broker.OpenCore(t.Context(), n.env, broker.CoreConfig{
		Node:     node.Config{Dir: "/data", Host: "localhost", Port: 9092},
		Settings: static,
	})
}

func TestStaticTransactionsSettingIsTheInitialValue(t *testing.T) {
	enable := metadata.Change{Set: metadata.Settings{settings.TransactionsSetting: "true"}}
	disable := metadata.Change{Set: metadata.Settings{settings.TransactionsSetting: "false"}}
	remove := metadata.Change{Unset: []string{settings.TransactionsSetting}}
	type start struct {
		static          string
		enabled, warned bool
		then            metadata.Change // what an operator does afterward
	}

	for name, starts := range map[string][]start{
		"restarts":              {{static: "true", enabled: true}, {static: "TRUE", enabled: true}, {enabled: true}},
		"cluster without value": {{}, {static: "false"}, {static: "true", enabled: true}},
		"disabled afterward":    {{static: "true", enabled: true, then: disable}, {static: "true", warned: true}},
		"deleted afterward":     {{static: "true", enabled: true, then: remove}, {static: "true", warned: true}},
		"disabled before":       {{then: disable}, {static: "true", warned: true, then: remove}, {static: "true", warned: true}},
		"enabled afterward":     {{static: "false", then: enable}, {static: "false", enabled: true, warned: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSingleNode(t)
				for i, s := range starts {
					core, err := n.open(t, s.static)
					if err != nil {
						t.Fatal(err)
					}

					enabled := core.Node.Topics().TransactionsEnabled()
					warned := strings.Contains(n.log.Take(), "transactions.enable is ignored")
					if enabled != s.enabled || warned != s.warned {
						t.Errorf("start %d: enabled = %t, warned = %t; want %t and %t", i+1, enabled, warned, s.enabled, s.warned)
					}

					err = core.Node.AlterNodes(t.Context(), metadata.AllNodes, s.then)
					if err := errors.Join(err, core.Close()); err != nil {
						t.Fatal(err)
					}
				}
			})
		})
	}
}

func TestFoundersEnableTransactionsBeforeTheyAreReady(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t, 3, func(id int, cfg *broker.Config) {
		brokertest.Settings(settings.TransactionsSetting+"="+[]string{"false", "true", "true"}[id-1])(id, cfg)
	})
	for _, id := range []int{2, 3} {
		if !c.Broker(id).Node().Topics().TransactionsEnabled() {
			t.Errorf("node %d is ready without transactions", id)
		}
	}

	// The founder that disagrees serves transactions too.
	client := kafkatest.NewFranz(t, kgo.SeedBrokers(c.Addr(1)), kgo.TransactionalID("billing"))
	if _, _, err := client.ProducerID(t.Context()); err != nil {
		t.Fatal(err)
	}

	// Once the cluster's value is deleted, the static one must not be described as the effective one.
	admin := kadm.NewClient(client)
	if _, err := admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: settings.TransactionsSetting}}); err != nil {
		t.Fatal(err)
	}
	c.Restart(2)
	described, err := admin.DescribeBrokerConfigs(t.Context(), 2)
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]string{}
	for _, config := range described[0].Configs {
		values[config.Key] = config.MaybeValue()
	}
	if got := values[settings.TransactionsSetting]; got != "false" {
		t.Errorf("described value after its deletion and a restart = %q, want false", got)
	}
}
