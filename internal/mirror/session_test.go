package mirror_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// countedConn adds the bytes of both directions to a total.
type countedConn struct {
	net.Conn
	total *atomic.Int64
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.total.Add(int64(n))
	return n, err
}

func (c countedConn) Write(b []byte) (int, error) {
	c.total.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func counting(total *atomic.Int64, dial func(ctx context.Context, address string) (net.Conn, error)) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) {
		conn, err := dial(ctx, address)
		if err != nil {
			return nil, &net.OpError{Op: "dial", Err: err}
		}
		return countedConn{Conn: conn, total: total}, nil
	})
}

func sessionSlots(slots int) brokertest.Option {
	return brokertest.Settings(fmt.Sprint("max.incremental.fetch.session.cache.slots=", slots))
}

// withoutCheckpoints leaves only the first checkpoint, so that only fetches can notice a change.
func withoutCheckpoints(cfg *mirror.Config) { cfg.Interval = time.Hour }

func TestPaymentDoesNotPayForIdlePartitions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const partitions, payments = 50, 10
		source, standby := w.startWithPay(partitions)

		var bytes atomic.Int64
		c := w.startCopier(source, standby, withoutCheckpoints, func(cfg *mirror.Config) {
			cfg.Source = append(cfg.Source, counting(&bytes, w.net.Dialer("copier")))
		})
		c.reaches("pay", partitions-1, 0)
		w.pause(5 * time.Second)

		bytes.Store(0)
		for i := range int32(payments) {
			source.produce("pay", i, "x")
			c.reaches("pay", i, 1)
		}

		// A full fetch takes 70 bytes for each partition.
		if each := bytes.Load() / payments; each > 500 {
			t.Errorf("a payment took %d bytes on the link to the source, want at most 500", each)
		}
		standby.wantCopyOf(source, "pay")
	})
}

func TestCopierOutlivesTheEndOfItsSession(t *testing.T) {
	for _, x := range []struct {
		name    string
		disturb func(*kafkaSessions)
		resumes bool
	}{
		{"evicted", func(c *kafkaSessions) { clear(c.byID) }, true},
		{"other epoch", func(c *kafkaSessions) { c.byID[c.lastID].epoch++ }, true},
		{"refused", func(c *kafkaSessions) { clear(c.byID); c.refuses = true }, false},
	} {
		t.Run(x.name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startKafkaWithPay()
				source.createTopic("idle")

				// A fault would be followed by a check, which lists offsets.
				var lists atomic.Int64
				c := w.startCopier(source, standby, withoutCheckpoints, func(cfg *mirror.Config) {
					cfg.Source = append(cfg.Source, w.dialer("copier", func(key kmsg.Key, _ []byte) error {
						if key == kmsg.ListOffsets {
							lists.Add(1)
						}
						return nil
					}))
				})
				c.reaches("idle", 0, 0)
				w.pause(5 * time.Second)

				lists.Store(0)
				source.change(func() { x.disturb(&source.sessions) })
				for paid := range int64(4) {
					if paid == 3 {
						source.change(func() { source.sessions.incrementals = 0 })
					}
					source.produce("pay", fmt.Sprint(paid))
					c.reaches("pay", 0, paid+1)
				}
				source.produce("idle", "last")
				c.reaches("idle", 0, 1)

				standby.wantCopyOf(source, "pay", "idle")
				source.change(func() {
					if resumed := source.sessions.incrementals > 0; resumed != x.resumes || lists.Load() > 0 {
						t.Errorf("in a session = %t, with %d lists of offsets; want %t and none", resumed, lists.Load(), x.resumes)
					}
				})
			})
		})
	}
}

// The broker believes that it has reported the records, and the copier has never seen them.
func TestLostResponseOfASessionSkipsNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(3)
		c := w.startCopier(source, standby, withoutCheckpoints)
		source.produce("pay", 0, "a")
		c.reaches("pay", 0, 1)
		w.pause(5 * time.Second)

		release := w.net.Hold(source.Addr(1), "copier")
		source.produce("pay", 0, "b")
		source.produce("pay", 1, "c")
		var partitions []mirror.PartitionProgress
		c.await(func() string {
			partitions = c.Progress().Partitions
			if !slices.ContainsFunc(partitions, func(p mirror.PartitionProgress) bool { return p.Fault != "" }) {
				return "no partition has a fault, although the source is silent"
			}
			return ""
		})
		for _, p := range partitions {
			if p.Fault == "" {
				t.Errorf("partition %d has not failed with the others", p.Partition)
			}
		}
		release()

		source.produce("pay", 2, "d")
		for partition, end := range []int64{2, 1, 1} {
			c.reaches("pay", int32(partition), end)
		}
		standby.wantCopyOf(source, "pay")
	})
}

func TestIdlePartitionsOfASessionFollowTheirLeaders(t *testing.T) {
	for _, slots := range []int{0, 1000} {
		t.Run(fmt.Sprint(slots, " sessions"), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				const partitions = 6
				source := w.startSite(3, sessionSlots(slots))
				standby := w.startSite(1)
				source.createTopic("pay", partitions)
				c := w.startCopier(source, standby, withoutCheckpoints)

				var paid int64
				pay := func() {
					paid++
					for partition := range int32(partitions) {
						source.produce("pay", partition, fmt.Sprint(paid))
						c.reaches("pay", partition, paid)
					}
				}
				pay()
				source.Stop(1)
				pay()

				// The leaders return to node 1, while the sessions with the others go on.
				source.Restart(1)
				w.pause(time.Minute)
				pay()
				standby.wantCopyOf(source, "pay")
			})
		})
	}
}

func TestSessionFollowsTheTopicsThatAreCopied(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		c := w.startCaughtUp(source, standby)
		wantSession := func(want int) {
			t.Helper()
			c.await(func() (problem string) {
				source.change(func() {
					if open := source.sessions.byID; len(open) != 1 || len(open[source.sessions.lastID].topics) != want {
						problem = fmt.Sprintf("sessions = %v, want one with %d topics", open, want)
					}
				})
				return problem
			})
		}
		wantSession(1)

		source.createTopic("refunds")
		wantSession(2)
		source.change(func() { delete(source.topics, "refunds") })
		wantSession(1)

		source.produce("pay", "a")
		c.reaches("pay", 0, 1)
		standby.wantCopyOf(source, "pay")
	})
}

// A session must not go on to fetch for a destination that takes nothing.
func TestFullSenderPausesTheSession(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const batches = 48
		source, standby := w.startKafkaWithPay()
		c := w.startCopier(source, standby, withoutCheckpoints, func(cfg *mirror.Config) { cfg.Timeout = time.Minute })
		c.reaches("pay", 0, 0)

		release := w.net.Hold("copier", standby.Addr(1))
		for range batches { // one at a time, because a backlog would end the session anyway
			source.produce("pay", repeated(1, 1<<20)...)
			w.pause(200 * time.Millisecond)
		}
		source.edit("pay", func(pay *kafkaTopic) {
			if pay.fetched == 0 || pay.fetched == batches {
				t.Errorf("the copier has fetched %d of %d batches, want a part of them", pay.fetched, batches)
			}
		})

		release()
		c.reaches("pay", 0, batches)
	})
}

// BenchmarkPayment copies one record at a time, beside idle partitions. The time and the
// allocations include both brokers, whose files are in memory. link-B/op is the traffic with the
// source.
func BenchmarkPayment(b *testing.B) {
	for _, slots := range []int{1000, 0} {
		for _, partitions := range []int32{1, 50, 500} {
			b.Run(fmt.Sprintf("sessions=%t/partitions=%d", slots > 0, partitions), func(b *testing.B) {
				benchmarkPayment(b, slots, partitions)
			})
		}
	}
}

func benchmarkPayment(b *testing.B, slots int, partitions int32) {
	source := kgo.SeedBrokers(brokertest.Start(b, 1, sessionSlots(slots)).Addr(1))
	standby := kgo.SeedBrokers(brokertest.Start(b, 1).Addr(1))
	producer := kafkatest.NewFranz(b, source, kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if _, err := kadm.NewClient(producer).CreateTopic(b.Context(), partitions, 1, nil, "pay"); err != nil {
		b.Fatal(err)
	}

	bytes := runCountedCopier(b, source, standby)
	first := map[string]map[int32]kgo.Offset{"pay": {0: kgo.NewOffset().AtStart()}}
	consumer := kafkatest.NewFranz(b, standby, kgo.ConsumePartitions(first), kgo.MetadataMinAge(100*time.Millisecond))
	pay := func() {
		payment := &kgo.Record{Topic: "pay", Value: []byte(strings.Repeat("x", 100))}
		if err := producer.ProduceSync(b.Context(), payment).FirstErr(); err != nil {
			b.Fatal(err)
		}
		for consumer.PollFetches(b.Context()).NumRecords() == 0 {
		}
	}

	// The other partitions start meanwhile.
	for range 300 {
		pay()
	}
	bytes.Store(0)
	b.ReportAllocs()
	for b.Loop() {
		pay()
	}
	b.ReportMetric(float64(bytes.Load())/float64(b.N), "link-B/op")
}

// runCountedCopier copies until the benchmark ends, and returns the count of the source's traffic.
func runCountedCopier(b *testing.B, source, destination kgo.Opt) *atomic.Int64 {
	bytes := new(atomic.Int64)
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	copier, err := mirror.NewCopier(mirror.Config{
		Source:      []kgo.Opt{source, counting(bytes, dial)},
		Destination: []kgo.Opt{destination},
		Interval:    time.Hour,
		Timeout:     time.Minute,
		Logger:      new(logtest.Buffer).Logger(),
		Now:         time.Now,
	})
	if err != nil {
		b.Fatal(err)
	}

	var running sync.WaitGroup
	running.Go(func() {
		if err := copier.Run(b.Context()); err != nil {
			b.Error(err)
		}
	})
	b.Cleanup(running.Wait)
	return bytes
}
