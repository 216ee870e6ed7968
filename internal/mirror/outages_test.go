package mirror_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/sourcelog"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// A committed offset is written as TOPIC/PARTITION@OFFSET, such as "pay/0@7".

// Each copier dies one request later than the one before it.
func TestCopierThatDiesAtAnyRequestIsResumed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()

		for n := int64(0); n < 70; n += testsize.Pick[int64](3, 1) {
			source.edit("pay", func(l *kafkaTopic) {
				l.Append(sourcelog.Transactional, 2, "k", fmt.Sprint(n))
				l.Append([]sourcelog.Kind{sourcelog.Commit, sourcelog.Abort}[n%2], 2)
			})
			source.commit("billing", "pay", source.logs("pay")[0].end)

			dialer, failed := w.failAfter(n, func() {})
			c := w.startCopier(source, standby, func(cfg *mirror.Config) {
				cfg.Source = append(cfg.Source, dialer)
				cfg.Destination = append(cfg.Destination, dialer)
			})
			w.await(func() string { return map[bool]string{false: "the copier is alive"}[failed()] })
			c.stop()

			var offset int64
			if _, err := fmt.Sscanf(standby.offsets("billing"), "pay/0@%d", &offset); err == nil && offset > standby.logs("pay")[0].end {
				t.Fatalf("after %d requests, the group is at %d and the mirror is %v", n, offset, standby.logs("pay"))
			}
		}

		w.startCaughtUp(source, standby)
		standby.wantCopyOf(source, "pay")
	})
}

func TestCopierWaitsForClustersThatAreDown(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.produce("pay", 0, "a")
		source.Stop(1)

		c := w.startCopier(source, standby)
		c.heldBack("read the metadata of the source: broker unreachable")
		source.Restart(1)
		c.checkpoint()

		source.Stop(1)
		c.heldBack("of the source")
		wantText(t, "fault", standby.status("pay").Fault, "of the source")
		source.Restart(1)

		standby.Stop(1)
		source.produce("pay", 0, "b")
		c.heldBack("the destination")
		standby.Restart(1)
		c.checkpoint()
		standby.wantCopyOf(source, "pay")
	})
}

func (s *site) leaderOf(topic string, partition int32) int {
	s.t.Helper()
	return int(s.LookupTopics(s.t.Context(), []string{topic})[topic].Value.Partitions[partition].Leader)
}

// silence drops all that a copier sends to a node.
func (s *site) silence(node int) (end func()) {
	s.net.SetFault(memnet.Fault{MTU: 1}, memnet.Link{"copier", s.Addr(node)})
	return func() { s.net.SetFault(memnet.Fault{}) }
}

func TestSilentBrokerDelaysOnlyItsPartitions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(3), w.startSite(3)
		const partitions = 6
		source.createTopic("pay", partitions)
		c := w.startCaughtUp(source, standby, func(cfg *mirror.Config) { cfg.Timeout = 30 * time.Second })

		// A poll that was in flight still returns the first record.
		end := int64(0)
		for _, s := range []*site{source, standby} {
			silent := s.leaderOf("pay", 0)
			restore := s.silence(silent)
			for range 3 {
				end++
				for i := range int32(partitions) {
					source.produce("pay", i, "a")
				}
				w.pause(time.Second)

				for i, p := range c.Progress().Partitions {
					if (p.End == end) == (s.leaderOf("pay", int32(i)) == silent) && end%3 != 1 {
						t.Fatalf("with node %d silent and the source at %d: progress = %+v", silent, end, p)
					}
				}
			}

			restore()
			c.checkpoint()
			standby.wantCopyOf(source, "pay")
		}
	})
}

// Neither a full fetch response nor the produce requests in flight pass within the timeout.
func TestSlowLinkStillMakesProgress(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		c := w.startCaughtUp(source, standby)

		for _, link := range []memnet.Link{{source.address, "copier"}, {"copier", standby.Addr(1)}} {
			w.net.SetFault(memnet.Fault{Rate: 100 << 10}, link)
			source.produce("pay", slices.Repeat([]string{strings.Repeat("x", 20<<10)}, 120)...)
			c.checkpoint()
		}
		standby.wantCopyOf(source, "pay")
	})
}

// The quick fetches from the other brokers say nothing about the slow one.
func TestSlowLinkToOneBrokerStillMakesProgress(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(3), w.startSite(1)
		source.createTopic("pay", 3)
		c := w.startCaughtUp(source, standby)

		link := memnet.Link{source.Addr(source.leaderOf("pay", 0)), "copier"}
		w.net.SetFault(memnet.Fault{Rate: 100 << 10}, link)
		for range 20 {
			value := make([]byte, 50<<10)
			rand.Read(value)
			source.produce("pay", 0, string(value))
		}
		c.reaches("pay", 0, 20)
	})
}

// Kafka responds to a fetch that exceeds a quota without any partition.
func TestThrottledFetchesAreNoFailures(t *testing.T) {
	fetches := 0
	for name, throttles := range map[string]func(size int) bool{
		"two of three": func(int) bool { fetches++; return fetches%3 != 0 },
		"large ones":   func(size int) bool { return size > 100<<10 },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startKafkaWithPay()
				source.produce("pay", "a")
				source.change(func() { source.throttles = throttles })
				c := w.startCaughtUp(source, standby)

				source.produce("pay", slices.Repeat([]string{strings.Repeat("x", 20<<10)}, 20)...)
				c.checkpoint()
				standby.wantCopyOf(source, "pay")
				if log := c.log.String(); strings.Contains(log, "fetch from the source") {
					t.Errorf("a fetch has failed:\n%s", log)
				}

				source.change(func() { source.throttles = func(int) bool { return true } })
				source.produce("pay", "b")
				c.heldBack("quota")
			})
		})
	}
}

// A Kafka broker that has lost its controller does not learn that it no longer leads.
func TestCopierLeavesADeposedLeaderThatStillResponds(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		source.produce("pay", "a")
		c := w.startCaughtUp(source, standby)

		source.change(func() { source.deposed = true })
		source.elect("pay", func(l *kafkaTopic) { l.produce("b") })
		c.checkpoint()
		standby.wantCopyOf(source, "pay")
	})
}

// The coordinators move as well, and the old ones never respond again.
func TestCopierFollowsFailoversOnBothSides(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(3), w.startSite(3)
		source.createTopic("pay", 3)
		source.commit("billing", "pay", 0)
		c := w.startCaughtUp(source, standby)

		offset := int64(0)
		for _, s := range []*site{source, standby} {
			node := s.leaderOf(adminclient.OffsetsTopic, 0)
			blackHole := memnet.NewListener()
			s.Stop(node)
			w.net.Route(s.Addr(node), blackHole)
			source.connect()
			standby.connect()
			w.net.Route(s.Addr(node), nil)

			for i := range int32(3) {
				source.produce("pay", i, "a")
			}
			offset++
			source.commit("billing", "pay", offset)
			source.produce("pay", 0, "b")

			w.net.Route(s.Addr(node), blackHole)
			c.checkpoint()
			w.net.Route(s.Addr(node), nil)
			standby.wantCopyOf(source, "pay")
			standby.wantOffsets("billing", fmt.Sprint("pay/0@", offset))
			s.Restart(node)
		}
	})
}

func TestMirrorSurvivesReplicaMoves(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafka(), w.startSite(3)
		source.createTopic("pay")
		source.edit("pay", func(l *kafkaTopic) { l.Start, l.End = 1<<32, 1<<32 })
		c := w.startCaughtUp(source, standby, func(cfg *mirror.Config) { cfg.Replication = 1 })

		for range 3 {
			target := standby.leaderOf("pay", 0)%3 + 1
			var move kadm.AlterPartitionAssignmentsReq
			move.Assign("pay", 0, []int32{int32(target)})
			moved, err := standby.Admin.AlterPartitionAssignments(t.Context(), move)
			w.must(errors.Join(err, moved.Error()))

			w.await(func() string {
				source.edit("pay", func(l *kafkaTopic) {
					l.produce("a")
					l.Append(sourcelog.Commit, 2)
				})
				return map[bool]string{false: "the replica has not moved"}[standby.leaderOf("pay", 0) == target]
			})
			c.checkpoint()
			standby.wantCopyOf(source, "pay")
		}
		standby.wantStates("pay:copying")
	})
}

// The source has nothing new, so only the checkpoint can notice that the standby has lost records.
func TestRestoredStandbyIsCopiedAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		c := w.startCaughtUp(source, standby)

		disk := standby.backUp()
		source.produce("pay", "c")
		source.commit("billing", "pay", 5)
		c.checkpoint()

		standby.restore(disk, backup.RestoreOptions{})

		c.checkpoint()
		standby.connect()
		standby.wantStates("pay:copying")
		standby.wantCopyOf(source, "pay")
		standby.wantOffsets("billing", "pay/0@5")
		wantText(t, "log", c.log.String(), "mirror has lost its end")
	})
}

// backUp returns a disk with a backup of a single node in /backup.
func (s *site) backUp() *memfs.FS {
	s.t.Helper()
	disk := memfs.New()
	_, err := backup.Run(s.t.Context(), backup.Options{
		FS: disk, Dir: "/backup", Source: backupSource{s}, Timeout: time.Minute, Progress: &backup.Progress{}, Now: time.Now, After: time.After,
	})
	s.must(err)
	return disk
}

// restore restarts a single node from the result of backUp.
func (s *site) restore(disk *memfs.FS, o backup.RestoreOptions) backup.Restored {
	s.t.Helper()
	s.Stop(1)
	cfg := s.Config(1)
	cfg.FS = memfs.New()

	o.BackupFS, o.Dir = disk, "/backup"
	o.FS, o.Data = cfg.FS, cfg.Dir
	o.Random = rand.Reader
	o.Progress = &backup.Progress{}
	restored, err := backup.Restore(s.t.Context(), o)
	s.must(err)

	s.Restart(1)
	return restored
}

// backupSource is the backup.Source of a single node.
type backupSource struct{ *site }

func callNode[A, R any](ctx context.Context, s *site, o adminapi.Operation[A, R], arguments A) (R, error) {
	return adminclient.Call(ctx, s.Kafka.SeedBrokers()[0], o, arguments, time.Minute)
}

func (s backupSource) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return callNode(ctx, s.site, adminapi.ReadMetadata, a)
}

func (s backupSource) DescribeLog(ctx context.Context, _ int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	return callNode(ctx, s.site, adminapi.DescribeLog, a)
}

func (s backupSource) ReadLog(ctx context.Context, _ int32, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return callNode(ctx, s.site, adminapi.ReadLog, a)
}

func (s backupSource) DescribeEnds(ctx context.Context, _ int32, a adminapi.DescribeEndsArguments) (adminapi.Ends, error) {
	return callNode(ctx, s.site, adminapi.DescribeEnds, a)
}

func (s backupSource) PauseCommits(ctx context.Context) (adminapi.Pause, error) {
	return callNode(ctx, s.site, adminapi.PauseCommits, struct{}{})
}

func (s backupSource) ResumeCommits(ctx context.Context, p adminapi.Pause) error {
	_, err := callNode(ctx, s.site, adminapi.ResumeCommits, p)
	return err
}

// No checkpoint can complete, yet the records that the source has deleted must go.
func TestFullDiskClearsWhenTheSourceDeletesRecords(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		disk := memfs.New()
		disk.SetCapacity(8 << 20)
		source := w.startKafka()
		standby := w.startSite(1, func(_ int, cfg *broker.Config) { cfg.FS = disk })
		source.createTopic("pay", "segment.bytes=1048576")
		c := w.startCaughtUp(source, standby)

		for range 20 {
			source.produce("pay", strings.Repeat("x", 500<<10))
			w.pause(200 * time.Millisecond)
		}
		c.heldBack("produce to the destination")

		stuck := standby.logs("pay")[0].end
		source.edit("pay", func(l *kafkaTopic) { l.Start = stuck - 1 })
		c.checkpoint()
		standby.wantCopyOf(source, "pay")
	})
}

// A backlog of several responses passes through the limits of the senders.
func TestSlowDestinationLimitsWhatIsFetched(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		const batches = 100
		value := strings.Repeat("x", 900<<10)
		for range batches {
			source.produce("pay", value)
		}

		release := make(chan struct{})
		c := w.startCopier(source, standby, func(cfg *mirror.Config) {
			cfg.Timeout = time.Minute
			cfg.Destination = append(cfg.Destination, w.dialer("copier", func(key kmsg.Key, _ []byte) error {
				if key == kmsg.Produce {
					<-release
				}
				return nil
			}))
		})

		w.pause(10 * time.Second)
		source.edit("pay", func(l *kafkaTopic) {
			if l.fetched == 0 || l.fetched > batches/2 {
				t.Errorf("the copier has fetched from offset %d without storing a batch", l.fetched)
			}
		})
		close(release)

		c.checkpoint()
		if p := c.Progress(); p.Records != batches || c.log.Count("failed to copy") > 0 {
			t.Errorf("progress = %+v, want %d records without a retry", p, batches)
		}
	})
}

func (w *world) startSecuredSite() *site {
	s := w.startSite(1, brokertest.Option(func(_ int, cfg *broker.Config) {
		cfg.Listeners = []broker.ListenerConfig{{Name: broker.DefaultListener, SASL: []string{"PLAIN"}}}
		cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New("hunter1")}
	}))
	s.login = []kgo.Opt{login("admin", "hunter1")}
	s.connect()

	user := kadm.UpsertSCRAM{User: "copier", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "hunter2"}
	_, err := s.Admin.AlterUserSCRAMs(w.t.Context(), nil, []kadm.UpsertSCRAM{user})
	w.must(err)
	return s
}

func login(user, password string) kgo.Opt {
	return kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism())
}

func (s *site) allow(resources *kadm.ACLBuilder, operations ...kadm.ACLOperation) {
	s.t.Helper()
	resources = resources.Allow("User:copier").AllowHosts().ResourcePatternType(kadm.ACLPatternLiteral).Operations(operations...)
	created, err := s.Admin.CreateACLs(s.t.Context(), resources)
	s.must(err)
	s.must(created[0].Err)
}

func TestMissingRightsAreFaultsUntilGranted(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredSite(), w.startSecuredSite()
		source.createTopic("pay", 1)
		source.produce("pay", 0, "a", "b")
		source.deleteRecords("pay", 1)
		source.commit("billing", "pay", 2)
		as := func(password string) func(*mirror.Config) {
			return func(cfg *mirror.Config) {
				cfg.Source = append(cfg.Source, login("copier", password))
				cfg.Destination = append(cfg.Destination, login("copier", password))
			}
		}

		rejected, err := mirror.NewCopier(w.config(source, standby, as("wrong")))
		w.must(err)
		wantText(t, "error of Run", fmt.Sprint(rejected.Run(t.Context())), "connect to the source", "SASL_AUTHENTICATION_FAILED")

		c := w.startCopier(source, standby, as("hunter2"))
		topic := func() *kadm.ACLBuilder { return kadm.NewACLs().Topics("pay") }
		for _, step := range []struct {
			fault string
			grant func()
		}{
			{"no topic of the source is selected", func() { source.allow(topic(), kadm.OpDescribe) }},
			{"read its settings on the source", func() { source.allow(topic(), kadm.OpDescribeConfigs) }},
			{"create its mirror on the destination", func() {
				standby.allow(kadm.NewACLs().Clusters(), kadm.OpAlter)
				standby.allow(topic(), kadm.OpCreate, kadm.OpRead, kadm.OpDescribeConfigs)
			}},
			{`group "oncemq-mirror" on the destination`, func() { standby.allow(kadm.NewACLs().Groups("oncemq-mirror"), kadm.OpRead) }},
			{"fetch from the source: TOPIC_AUTHORIZATION_FAILED", func() { source.allow(topic(), kadm.OpRead) }},
			{"produce to the destination", func() { standby.allow(topic(), kadm.OpWrite) }},
			{"delete records on the destination", func() {
				source.allow(kadm.NewACLs().Groups("billing"), kadm.OpDescribe)
				standby.allow(topic(), kadm.OpDelete)
			}},
			{`group "billing" on the destination`, func() { standby.allow(kadm.NewACLs().Groups("billing"), kadm.OpRead) }},
		} {
			c.heldBack(step.fault)
			step.grant()
		}

		c.checkpoint()
		standby.wantCopyOf(source, "pay")
		standby.wantOffsets("billing", "pay/0@2")
	})
}
