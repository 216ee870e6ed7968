//go:build integration

package e2e

import (
	"fmt"
	"net"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A broker with a low open file limit serves more partitions than it can open files, and survives
// too many connections.
func TestBrokerSurvivesLowFileLimit(t *testing.T) {
	t.Parallel()
	const files = 100
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Wrapper: afterShell(fmt.Sprint("ulimit -n ", files))})
	c := dial(t, b)
	if _, err := rawtest.CreateTopic(c, freshName(), 2*files); err != nil {
		t.Fatalf("create a topic of %d partitions: %v", 2*files, err)
	}
	var topics []rawclient.Topic
	for range files / 2 {
		topic, err := rawtest.CreateTopic(c, freshName(), 1)
		if err != nil {
			t.Fatal(err)
		}
		topics = append(topics, topic)
	}
	for range files {
		nc, err := net.DialTimeout("tcp", b.Addr(), waitTimeout)
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
	}
	for i, topic := range topics {
		mustStore(t, c, topic, rawclient.Plain(fmt.Appendf(nil, "%d", i)).Bytes(), 0)
	}
	terminate(t, b)
	b = ownBroker(t, b.Config())
	c = dial(t, b)
	for i, topic := range topics {
		mustHold(t, c, topic, [][]byte{fmt.Appendf(nil, "%d", i)})
	}
}
