//go:build integration

package e2e

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A batch with a producer's ID and next sequence takes the place of that producer's own batch, which is
// rejected and sent again under a new epoch. A producer that has logged in keeps its sequences.
func TestForeignBatchCannotReplaceAUsersRecord(t *testing.T) {
	t.Parallel()
	address := freeAddr(t)
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Args: []string{
		"--listener", "secure.listen=" + address, "--listener", "secure.sasl=SCRAM-SHA-256",
	}})
	other := dial(t, b)
	_, err := rawclient.Roundtrip[kmsg.Response](other, kafkatest.SetPassword("app", "correct horse", scram.SHA256))
	noError(t, err)
	for _, x := range []struct {
		opts []kgo.Opt
		code int16
		log  []string
	}{
		{[]kgo.Opt{kgo.SeedBrokers(b.Addr())}, 0, []string{"first", "foreign", "second"}},
		{[]kgo.Opt{kgo.SeedBrokers(address), kgo.SASL(franzscram.Auth{User: "app", Pass: "correct horse"}.AsSha256Mechanism())}, kerr.ClusterAuthorizationFailed.Code, []string{"first", "second"}},
	} {
		topic := newTopic(t, other, 1)
		producer := kafkatest.NewFranz(t, append(x.opts, kgo.DefaultProduceTopic(topic.Name), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
		defer producer.Close()
		first, err := producer.ProduceSync(t.Context(), kgo.StringRecord("first")).First()
		noError(t, err)
		foreign := rawclient.Idempotent(batch.ProducerID(first.ProducerID), 0, 1, []byte("foreign"))
		if got := produce(t, other, topic, foreign.Bytes()); got.Code != x.code {
			t.Errorf("foreign batch: code %d, want %d", got.Code, x.code)
		}
		noError(t, producer.ProduceSync(t.Context(), kgo.StringRecord("second")).FirstErr())

		var log [][]byte
		for _, value := range x.log {
			log = append(log, []byte(value))
		}
		mustHold(t, other, topic, log)
	}
}

func TestProducerKeepsItsIDWhenItsUserHasASuccessor(t *testing.T) {
	t.Parallel()
	address := freeAddr(t)
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Args: []string{
		"--listener", "secure.listen=" + address, "--listener", "secure.sasl=SCRAM-SHA-256",
	}})
	admin := dial(t, b)
	for _, name := range []string{"old", "new"} {
		_, err := rawclient.Roundtrip[kmsg.Response](admin, kafkatest.SetPassword(name, "correct horse", scram.SHA256))
		noError(t, err)
	}
	var connections sync.Map
	var user atomic.Value
	user.Store("old")
	topic := newTopic(t, admin, 1)
	producer := kafkatest.NewFranz(t, kgo.SeedBrokers(address), kgo.DefaultProduceTopic(topic.Name),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.Dialer(func(ctx context.Context, network, host string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, host)
			if err == nil {
				connections.Store(c, true)
			}
			return c, err
		}),
		kgo.SASL(franzscram.Sha256(func(context.Context) (franzscram.Auth, error) {
			return franzscram.Auth{User: user.Load().(string), Pass: "correct horse"}, nil
		})))
	first, err := producer.ProduceSync(t.Context(), kgo.StringRecord("first")).First()
	noError(t, err)

	mustRun(t, b, "", "acl", "mode", "off")
	mustRun(t, b, "", "acl", "allow", "new", "--successor-of", "old")
	user.Store("new")
	mustRun(t, b, "", "user", "delete", "old", "--yes")
	for c := range connections.Range {
		_ = c.(net.Conn).Close() // the broker would do so within a second
	}
	second, err := producer.ProduceSync(t.Context(), kgo.StringRecord("second")).First()
	if err != nil || second.ProducerID != first.ProducerID {
		t.Fatalf("as the successor: producer ID %d, error %v; want ID %d", second.ProducerID, err, first.ProducerID)
	}

	mustRun(t, b, "", "acl", "delete", "new", "--successor-of", "old", "--yes")
	if err := producer.ProduceSync(t.Context(), kgo.StringRecord("third")).FirstErr(); !errors.Is(err, kerr.ClusterAuthorizationFailed) {
		t.Errorf("without the ACL: error %v, want CLUSTER_AUTHORIZATION_FAILED", err)
	}
	mustHold(t, admin, topic, [][]byte{[]byte("first"), []byte("second")})
}
