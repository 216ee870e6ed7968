package e2e

import (
	"fmt"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// A broker with a low open file limit survives a topic that is too large, too many topics and too
// many connections.
func TestBrokerSurvivesLowFileLimit(t *testing.T) {
	t.Parallel()
	const files, codeInvalidPartitions = 300, 37
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Wrapper: afterShell(fmt.Sprint("ulimit -n ", files))})
	c := dial(t, b)
	if _, err := c.CreateTopic(freshName(), files); codeOf(err) != codeInvalidPartitions {
		t.Errorf("create a topic of %d partitions: %v", files, err)
	}
	var topics []rawclient.Topic
	for range files {
		topic, err := c.CreateTopic(freshName(), 1)
		if codeOf(err) == codeInvalidPartitions {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		topics = append(topics, topic)
	}
	if len(topics) < files/8 || len(topics) > files/2 {
		t.Errorf("created %d topics, want an eighth to a half of the file limit", len(topics))
	}
	auto := kmsg.NewPtrMetadataRequest()
	auto.Version, auto.AllowAutoTopicCreation = 12, true
	name := freshName()
	auto.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	if a, err := rawclient.Roundtrip[*kmsg.MetadataResponse](c, auto); err != nil || a.Topics[0].ErrorCode != codeInvalidPartitions {
		t.Errorf("auto-create at the limit = %+v, %v, want INVALID_PARTITIONS", a, err)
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
	for i, topic := range topics {
		mustHold(t, dial(t, b), topic, [][]byte{fmt.Appendf(nil, "%d", i)})
	}
}
