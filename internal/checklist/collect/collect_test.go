//go:build integration || race

package collect_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/checklist"
	"github.com/oncemq/oncemq/internal/checklist/collect"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// site is a cluster in virtual time.
type site struct {
	*testing.T
	network *memnet.Network
	cluster *brokertest.Cluster
	admin   *kadm.Client
}

// startSite must run in a synctest bubble.
func startSite(t *testing.T, nodes int, settings ...string) site {
	s := site{T: t, network: memnet.New()}
	s.cluster = brokertest.Start(t, nodes, brokertest.OnNetwork(s.network), brokertest.Settings(settings...))
	s.admin = kadm.NewClient(s.client())
	return s
}

func (s site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s site) client(options ...kgo.Opt) *kgo.Client {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return s.network.Dialer("client")(ctx, address)
	}
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(s.cluster.Addr(1)), kgo.Dialer(dial),
		kgo.MetadataMinAge(adminclient.RetryInterval), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	s.must(err)
	s.Cleanup(client.Close)
	return client
}

func (s site) create(partitions int32, configs map[string]*string, names ...string) {
	created, err := s.admin.CreateTopics(s.Context(), partitions, -1, configs, names...)
	s.must(err)
	s.must(created.Error())
}

func (s site) produce(client *kgo.Client, records ...*kgo.Record) {
	s.Helper()
	s.must(client.ProduceSync(s.Context(), records...).FirstErr())
}

// check returns the result of one check, on a machine whose clock is ahead by a duration.
func (s site) check(name string, ahead time.Duration) checklist.Result {
	timeouts := adminclient.Timeouts{Request: 10 * time.Second, Leader: 3 * time.Second, Retry: 10 * time.Second}
	client := adminclient.New(s.client(adminclient.Options()...), timeouts)
	now := func() time.Time { return time.Now().Add(ahead) }
	results := checklist.Judge(collect.Snapshot(s.Context(), client, now, collect.Selection{}, nil), checklist.Options{})
	return results[slices.Index(checklist.Names(), name)]
}

func (s site) wantFindings(r checklist.Result, want ...string) {
	s.Helper()
	var got []string
	for _, f := range r.Findings {
		got = append(got, f.Name)
	}
	if !slices.Equal(got, want) || len(r.NotChecked) > 0 {
		s.Fatalf("%s: findings for %q, and not checked %q; want only findings for %q", r.Check, got, r.NotChecked, want)
	}
}

// The topics fill several pages of each request, and their batches several responses.
func TestEveryTopicIsSampled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 1)
		var names, unsafe []string
		var plain, idempotent []*kgo.Record
		for i := range 600 {
			name := fmt.Sprintf("topic-%03d-%s", i, strings.Repeat("x", 200))
			names = append(names, name)

			r := &kgo.Record{Topic: name, Value: []byte("small")}
			if i%20 < 2 {
				r.Value = make([]byte, 200<<10)
				rand.Read(r.Value)
			}
			if i%2 == 0 {
				idempotent = append(idempotent, r)
			} else {
				plain = append(plain, r)
				unsafe = append(unsafe, name)
			}
		}

		s.create(2, nil, names...)
		s.produce(s.client(), idempotent...)
		s.produce(s.client(kgo.DisableIdempotentWrite()), plain...)
		s.wantFindings(s.check("idempotence", 0), unsafe...)
	})
}

func TestFindingAboutIdempotenceEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.create(1, nil, "fixed", "idle", "trimmed")
		s.produce(s.client(kgo.DisableIdempotentWrite()), &kgo.Record{Topic: "fixed"}, &kgo.Record{Topic: "idle"}, &kgo.Record{Topic: "trimmed"})
		s.wantFindings(s.check("idempotence", 0), "fixed", "idle", "trimmed")

		s.produce(s.client(), &kgo.Record{Topic: "fixed"})
		trimmed, err := s.admin.DeleteRecords(s.Context(), kadm.OffsetsList{{Topic: "trimmed", At: 1}}.Offsets())
		s.must(err)
		s.must(trimmed.Error())
		s.wantFindings(s.check("idempotence", 23*time.Hour), "idle")
		s.wantFindings(s.check("idempotence", 24*time.Hour))
	})
}

// The finding ends without further records, and keys that expire on time do not bring it back.
func TestKeyWindowGrowsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.create(1, map[string]*string{"dedup.by": new("key"), "dedup.keys.max": new("4"), "dedup.window.ms": new("60000"), "dedup.window.min.ms": new("0")}, "payments")
		producer := s.client()
		pay := func() { s.produce(producer, &kgo.Record{Topic: "payments", Key: []byte(rand.Text())}) }
		for range 10 {
			pay()
		}

		evicting := s.check("key-window", 0)
		s.wantFindings(evicting, "payments")
		_, limit, _ := strings.Cut(evicting.Findings[0].Command, "dedup.keys.max=")
		altered, err := s.admin.AlterTopicConfigs(s.Context(), []kadm.AlterConfig{{Name: "dedup.keys.max", Value: &limit}}, "payments")
		s.must(err)
		s.must(altered[0].Err)
		s.wantFindings(s.check("key-window", 0), "payments")

		time.Sleep(3 * time.Minute)
		for range 8 {
			s.wantFindings(s.check("key-window", 0))
			pay()
			time.Sleep(30 * time.Second)
		}
	})
}

func TestFrozenNodeIsNotCheckedInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 3, "producer.sequence.reuse=acknowledge")
		s.create(6, nil, "orders")
		s.produce(s.client(), &kgo.Record{Topic: "orders"})
		defer s.network.Freeze(s.cluster.Addr(3), s.cluster.Config(3).PeerListen)()

		began := time.Now()
		r := s.check("sequence-reuse", 0)
		if took := time.Since(began); took > collect.Timeout || len(r.Findings) != 2 || !strings.HasPrefix(fmt.Sprint(r.NotChecked), "[node 3: ") {
			s.Errorf("after %v: %+v, want findings for two nodes, and node 3 as not checked", took, r)
		}
	})
}
