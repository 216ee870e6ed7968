package keys

import (
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// olderCluster is a broker of release 0.4.0 with one partition. counts returns its end and its number
// of keys for each ListOffsets request.
func olderCluster(t *testing.T, counts func() (end, held int64)) *adminclient.Client {
	t.Helper()
	listener := kafkatest.Listen(t, func(conn net.Conn) {
		address := netip.MustParseAddrPort(conn.LocalAddr().String())
		for call := range kafkatest.Calls(t, conn) {
			response := call.Request.ResponseKind()
			switch resp := response.(type) {
			case *kmsg.ApiVersionsResponse:
				for key, version := range map[kmsg.Key]int16{kmsg.ApiVersions: 3, kmsg.Metadata: 9, kmsg.ListOffsets: 6, kmsg.DescribeProducers: 0} {
					resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: int16(key), MaxVersion: version})
				}
			case *kmsg.MetadataResponse:
				resp.Brokers = []kmsg.MetadataResponseBroker{{NodeID: 1, Host: address.Addr().String(), Port: int32(address.Port())}}
				resp.Topics = []kmsg.MetadataResponseTopic{{Topic: new("pay"), Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: 1}}}}
			case *kmsg.DescribeProducersResponse:
				resp.Topics = []kmsg.DescribeProducersResponseTopic{{Topic: "pay", Partitions: make([]kmsg.DescribeProducersResponseTopicPartition, 1)}}
			case *kmsg.ListOffsetsResponse:
				end, held := counts()
				p := kmsg.ListOffsetsResponseTopicPartition{Offset: end}
				wire.SetKeyStats(&p, wire.KeyStats{Held: held, Window: time.Hour, Totals: &wire.KeyTotals{Stored: held}})
				resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "pay", Partitions: []kmsg.ListOffsetsResponseTopicPartition{p}}}
			}
			call.Respond(response)
		}
	})

	client, err := kgo.NewClient(kgo.SeedBrokers(listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return adminclient.New(client, adminclient.Timeouts{Request: time.Minute, Leader: time.Minute})
}

// The source stores a record in each request, after it has read its end and before it counts its keys.
func TestBusyOlderSourceCausesNoFalseDifference(t *testing.T) {
	for mirrored, want := range map[int64]int{10: 0, 9: 1} {
		var stored atomic.Int64
		c := Comparer{
			Source:      olderCluster(t, func() (int64, int64) { n := 10 + stored.Add(1); return n - 1, n }),
			Destination: olderCluster(t, func() (int64, int64) { return 10, mirrored }),
			Now:         time.Now,
		}

		found, err := c.Compare(t.Context(), []Topic{{Name: "pay", Partitions: 1, Settings: settings.Keys{By: settings.KeyByKey}}})
		if err != nil || len(found) != want {
			t.Errorf("with %d of 10 keys: differences = %v, %v; want %d", mirrored, found, err, want)
		}
	}
}
