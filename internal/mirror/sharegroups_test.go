package mirror_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
)

// A committed offset is written as TOPIC/PARTITION@OFFSET, such as "pay/0@7".

// moveShareGroup gives a share group a start offset in partition 0, and creates the group if needed.
func (s *site) moveShareGroup(group, topic string, offset int64) {
	s.t.Helper()
	s.must(s.CommitReset(s.t.Context(), group, true, []adminclient.ResetPartition{{Topic: topic, New: offset}}))
}

// wantStartOffsets is wantOffsets for a share group.
func (s *site) wantStartOffsets(group, want string) {
	s.t.Helper()
	described := s.SharePartitions(s.t.Context(), adminclient.GroupSet{adminclient.AnyCoordinator: {group}})[group]
	s.must(described.Err)

	var words []string
	for _, p := range described.Value {
		if p.Committed != nil {
			words = append(words, fmt.Sprintf("%s/%d@%d", p.Topic, p.Partition, *p.Committed))
		}
	}
	if got := strings.Join(words, " "); got != want {
		s.t.Fatalf("start offsets of share group %s = %q, want %q", group, got, want)
	}
}

func TestShareGroupKeepsItsBacklogThroughAPromotion(t *testing.T) {
	for _, force := range []bool{false, true} {
		t.Run(fmt.Sprint("force=", force), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startSite(1), w.startSite(1)
				for _, topic := range []string{"pay", "other"} {
					source.createTopic(topic, 1)
					source.produce(topic, 0, "a", "b", "c", "d")
					source.moveShareGroup("workers", topic, 1)
				}
				c := w.startCaughtUp(source, standby)
				standby.wantStartOffsets("workers", "other/0@1 pay/0@1")

				source.moveShareGroup("workers", "pay", 2)
				w.must(source.DeleteStartOffsets(t.Context(), "workers", []string{"other"})["other"].Err)
				c.checkpoint()

				report, err := w.promote(w.config(source, standby), mirror.Promotion{Force: force})
				w.must(err)
				standby.wantStartOffsets("workers", "pay/0@2")
				if fmt.Sprint(report.Groups) != "[workers]" || len(report.Warnings)+len(report.Differences) > 0 {
					t.Errorf("report = %+v, want only the group", report)
				}
			})
		})
	}
}

// The source has deleted the records that its group has finished, but the copied group has not moved.
func TestTrimStopsAtTheStartOffsetOfAShareGroup(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createTopic("receipts", 1)
		source.produce("pay", 0, "a", "b", "c")
		source.moveShareGroup("workers", "pay", 1)
		c := w.startCaughtUp(source, standby)

		source.begin("open", "receipts", "B", "C")
		source.moveShareGroup("workers", "pay", 3)
		source.deleteRecords("pay", 3)
		c.heldBack("a transaction is open")
		standby.wantStartOffsets("workers", "pay/0@1")
		standby.wantLog("pay", "[1,3) [1:b=b 2:c=c]")
	})
}

func TestGroupOfAnotherTypeOnTheStandbyIsAnObstacle(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.produce("pay", 0, "a", "b")
		source.commit("billing", "pay", 1)
		source.moveShareGroup("both", "pay", 1)
		standby.createTopic("local", 1)
		for _, group := range []string{"ours", "both", "billing"} {
			standby.moveShareGroup(group, "local", 0)
		}

		c := w.startCopier(source, standby)
		c.heldBack(`consumer group "billing" cannot be copied, because the destination has a share group of that name`)
		w.wantNotReady(source, standby, "share group of that name")

		_, err := standby.Admin.DeleteGroup(t.Context(), "billing")
		w.must(err)
		c.checkpoint()
		standby.wantOffsets("billing", "pay/0@1")
		standby.wantStartOffsets("ours", "local/0@0")
		standby.wantStartOffsets("both", "local/0@0 pay/0@1")
	})
}

// Kafka 4.0 lists share groups, but has no API for their offsets.
func TestShareGroupWithoutReadableOffsetsIsADifference(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		standby.createTopic("local", 1)
		standby.moveShareGroup("ours", "local", 0)
		c := w.startCaughtUp(source, standby)
		standby.wantDifferences("pay")

		c.stop()
		source.change(func() { source.groups["queue"] = &kafkaGroup{share: true} })
		w.startCaughtUp(source, standby)
		const text = `offsets: share group "queue" is not copied`
		standby.wantDifferences("pay", text)
		w.wantNotReady(source, standby, text)

		report, err := w.promote(w.config(source, standby), mirror.Promotion{Accept: []adminapi.DifferenceKind{adminapi.OffsetsDiffer}})
		w.must(err)
		wantText(t, "accepted differences", fmt.Sprint(report.Differences), text)
	})
}

func TestShareGroupThatHasStartedInOnePartitionIsCopiedOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(2)
		source.produce("pay", 0, "a", "b")
		source.moveShareGroup("workers", "pay", 1)

		// Without any offset, the group would skip its backlog.
		c := w.startCopier(source, standby, func(cfg *mirror.Config) {
			cfg.Destination = append(cfg.Destination, w.dialer("copier", func(key kmsg.Key, _ []byte) error {
				if key == kmsg.DeleteShareGroupOffsets {
					t.Error("the copier deletes start offsets")
				}
				return nil
			}))
		})
		c.checkpoint()
		c.checkpoint()

		w.wantPromotionSucceeds(w.config(source, standby))
		standby.wantStartOffsets("workers", "pay/0@1 pay/1@0")
	})
}

func TestShareGroupInAnUnselectedTopicWithoutALeaderHoldsNothingBack(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(3), w.startSite(1)
		source.createTopic("pay", 1)
		_, err := source.Admin.CreateTopic(t.Context(), 1, 1, nil, "scratch")
		w.must(err)
		source.produce("pay", 0, "a")
		source.moveShareGroup("workers", "pay", 1)
		source.moveShareGroup("workers", "scratch", 0)

		source.Stop(source.leaderOf("scratch", 0))
		w.startCaughtUp(source, standby, selecting("pay", ""))
		standby.wantStartOffsets("workers", "pay/0@1")
	})
}

func TestForcedPromotionNamesATopicThatShareGroupsHaveNotReached(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.moveShareGroup("workers", "pay", 0)
		c := w.startCaughtUp(source, standby)

		source.begin("open", "pay", "undecided")
		source.createTopic("new", 1)
		source.produce("new", 0, "a")
		c.reaches("new", 0, 1)
		wantText(t, "differences", fmt.Sprint(w.force(standby).Differences), "mirror new lacks a checkpoint, so share groups")
	})
}
