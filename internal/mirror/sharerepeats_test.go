package mirror_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

// The tests of this file run real members of the share group jobs on the topic pay. A delivery is
// written as OFFSET#COUNT, such as "0#2" for the second delivery of offset 0.

// jobs is one unfinished record, and the 20 that are accepted behind it.
const jobs = 21

// work runs a member for some seconds, and returns its deliveries by offset. It accepts each record,
// unless others has another status for the offset. It keeps a record with the status 0 until it closes.
func (s *site) work(others map[int64]kgo.AckStatus) string {
	s.t.Helper()
	return s.workOn("pay", others)
}

func (s *site) workOn(topic string, others map[int64]kgo.AckStatus) string {
	s.t.Helper()
	worker := s.newClient(kgo.ShareGroup("jobs"), kgo.ConsumeTopics(topic), kgo.WithDecompressor(decompressor{}))
	defer worker.Close()

	// A further poll would accept the records that are kept.
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
	defer cancel()
	records := worker.PollFetches(ctx).Records()
	slices.SortFunc(records, func(a, b *kgo.Record) int { return int(a.Offset - b.Offset) })

	var words []string
	for _, r := range records {
		words = append(words, fmt.Sprintf("%d#%d", r.Offset, r.DeliveryCount()))
		if status, listed := others[r.Offset]; !listed {
			r.Ack(kgo.AckAccept)
		} else if status != 0 {
			r.Ack(status)
		}
	}
	s.must(worker.FlushAcks(s.t.Context()))
	return strings.Join(words, " ")
}

func (s *site) wantWork(want string) {
	s.t.Helper()
	if got := s.work(nil); got != want {
		s.t.Fatalf("deliveries = %q, want %q", got, want)
	}
}

// firstDeliveries returns those of the offsets below next.
func firstDeliveries(next int) string {
	var words []string
	for offset := range next {
		words = append(words, fmt.Sprint(offset, "#1"))
	}
	return strings.Join(words, " ")
}

// workBehindOneJob produces the jobs to a group that starts at 0, and accepts all but the first and others.
func (s *site) workBehindOneJob(others map[int64]kgo.AckStatus) {
	s.t.Helper()
	s.producePayments(0, jobs)

	statuses := map[int64]kgo.AckStatus{0: 0}
	maps.Copy(statuses, others)
	if got := s.work(statuses); got != firstDeliveries(jobs) {
		s.t.Fatalf("deliveries on the source = %q, want all jobs", got)
	}
}

func (s *site) startJobs() {
	s.t.Helper()
	s.createTopic("pay", 1)
	s.startShareGroup("jobs", "pay")
	s.workBehindOneJob(nil)
}

func (s *site) jobsInPay() adminclient.GroupPartition {
	s.t.Helper()
	described := s.SharePartitions(s.t.Context(), adminclient.GroupSet{adminclient.AnyCoordinator: {"jobs"}})["jobs"]
	s.must(described.Err)
	return described.Value[slices.IndexFunc(described.Value, func(p adminclient.GroupPartition) bool { return p.Topic == "pay" })]
}

// switchOver runs a planned promotion, and requires one warning with each text.
func (w *world) switchOver(cfg mirror.Config, warnings ...string) {
	w.t.Helper()
	report, err := w.promote(cfg, mirror.Promotion{})
	w.must(err)

	got := slices.DeleteFunc(report.Warnings, func(text string) bool { return !strings.Contains(text, "share group") })
	if len(got) != len(warnings) {
		w.t.Fatalf("warnings = %q, want %q", got, warnings)
	}
	wantText(w.t, "warnings", fmt.Sprint(got), warnings...)
}

func TestSwitchOverRepeatsNoFinishedJob(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(3), w.startSite(3)
		source.createTopic("pay", 1)
		source.createQueueOnPay()
		source.configureGroup("jobs", "share.retry.backoff.ms=0")
		c := w.startCaughtUp(source, standby)
		source.workBehindOneJob(map[int64]kgo.AckStatus{5: kgo.AckReject, 9: 0})
		source.producePayments(jobs, jobs+1)

		w.switchOver(w.config(source, standby))
		c.stop()
		if lag := *standby.jobsInPay().Lag; lag != 3 {
			t.Errorf("lag before the first fetch = %d, want 3", lag)
		}

		// The state must outlast restarts, first at the coordinator and then in the partition.
		for _, want := range []string{"0#2 9#2 21#1", "0#3"} {
			standby.restartAll()
			if got := standby.work(map[int64]kgo.AckStatus{0: 0}); got != want {
				t.Fatalf("deliveries = %q, want %q", got, want)
			}
			w.pause(time.Minute) // the partition reports
		}
		if letters := standby.logs("dlq.jobs")[0].records; len(letters) != 1 {
			t.Errorf("dead letters = %v, want only that of offset 5", letters)
		}
	})
}

func (s *site) restartAll() {
	s.StopAll()
	for node := range s.addresses {
		s.Restart(node + 1)
	}
	s.pause(5 * time.Second)
	s.connect()
}

func TestFinishedJobsAreCopiedWithTheDocumentedACLs(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		source.startShareGroup("jobs", "pay")
		source.workBehindOneJob(nil)

		w.startCaughtUp(source, standby, asCopierUser)
		w.switchOver(w.config(source, standby, asAdminUser))
		standby.wantWork("0#2")
	})
}

func TestSwitchOverLeavesAWaitingDeadLetterToTheStandby(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createQueueOnPay()
		source.configureGroup("jobs", "share.retry.backoff.ms=0")
		source.alterTopic("dlq.jobs", "errors.deadletterqueue.group.enable=false")
		source.workBehindOneJob(map[int64]kgo.AckStatus{5: kgo.AckReject})

		w.startCaughtUp(source, standby)
		w.switchOver(w.config(source, standby), "await their dead letters")
		standby.alterTopic("dlq.jobs", "errors.deadletterqueue.group.enable=true")
		standby.wantWork("0#2")

		w.pause(5 * time.Second)
		letters := standby.logs("dlq.jobs")[0].records
		if len(letters) != 1 || letters[0].Value != paymentAt(5) || *standby.jobsInPay().Lag != 0 {
			t.Errorf("dead letters = %v with the lag %d, want only that of offset 5", letters, *standby.jobsInPay().Lag)
		}
	})
}

// retryDeadLetters returns what `oncemq group retry` would print as its summary.
func (s *site) retryDeadLetters() (string, error) {
	var tally queue.Tally
	q := queue.Queue{Client: s.Client, Group: "jobs", Now: time.Now}
	err := q.Retry(s.t.Context(), queue.Selection{}, tally.Add)
	return tally.String(), err
}

func TestSwitchOverRepeatsNoRetry(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createQueueOnPay()
		source.configureGroup("jobs", "share.retry.backoff.ms=0")
		c := w.startCopier(source, standby)
		source.workBehindOneJob(map[int64]kgo.AckStatus{5: kgo.AckReject, 6: kgo.AckReject, 7: kgo.AckReject})
		w.pause(time.Second)

		// The first retry stays unfinished, the second succeeds, and the third gets a new dead letter.
		_, err := source.retryDeadLetters()
		w.must(err)
		if got := source.workOn("retry.jobs", map[int64]kgo.AckStatus{0: 0, 2: kgo.AckReject}); got != firstDeliveries(3) {
			t.Fatalf("retries on the source = %q, want three", got)
		}

		w.switchOver(w.config(source, standby))
		c.stop()
		if _, err := source.retryDeadLetters(); !strings.Contains(fmt.Sprint(err), standby.clusterID()) {
			t.Errorf("retry on the source: %v, want an error that names the standby", err)
		}

		summary, err := standby.retryDeadLetters()
		w.must(err)
		wantText(t, "summary", summary, "retried 1 dead letter; 3 retried earlier, 0 not possible")
		if got, want := standby.workOn("retry.jobs", nil), "0#2 3#1"; got != want {
			t.Errorf("retries on the standby = %q, want %q", got, want)
		}
		standby.wantWork("0#2")
	})
}

// The deliveries have tens of KiB, and cross the network between the leaders and the coordinators.
func TestSwitchOverCarriesThousandsOfScatteredJobs(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const unfinished = 9500
		limits := brokertest.Settings("group.share.max.partition.max.record.locks=10000", "group.share.partition.max.record.locks=10000")
		source, standby := w.startSite(3, limits), w.startSite(3, limits)
		source.createTopic("pay", 1)
		source.startShareGroup("jobs", "pay")
		source.configureGroup("jobs", "share.retry.backoff.ms=600000", "share.retry.backoff.max.ms=600000")

		var records []*kgo.Record
		for range unfinished {
			records = append(records, kgo.StringRecord("released"), kgo.StringRecord("accepted"))
		}
		producer := source.newClient(kgo.DefaultProduceTopic("pay"), kgo.ProducerBatchMaxBytes(2000))
		w.must(producer.ProduceSync(t.Context(), records...).FirstErr())

		worker := source.newClient(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("pay"), kgo.WithDecompressor(decompressor{}))
		statuses := map[string]kgo.AckStatus{"released": kgo.AckRelease, "accepted": kgo.AckAccept}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		for ctx.Err() == nil {
			worker.PollFetches(ctx).EachRecord(func(r *kgo.Record) { r.Ack(statuses[string(r.Value)]) })
		}
		worker.Close()

		w.startCaughtUp(source, standby)
		w.switchOver(w.config(source, standby))
		standby.configureGroup("jobs", "share.retry.backoff.ms=0")

		if got := standby.acknowledgeAll(kgo.AckAccept); len(got) != unfinished || slices.Contains(got, "accepted") {
			t.Errorf("the standby delivered %d jobs, want only the %d that were released", len(got), unfinished)
		}
	})
}

// The start offset stays 0 in all cases, so only the finished records tell the states apart.
func TestStandbyFollowsAQueueThatChangesAfterAnInterruptedPromotion(t *testing.T) {
	changes := map[string]struct {
		change func(source *site)
		want   string
	}{
		"reset": {func(s *site) { s.startShareGroup("jobs", "pay") }, firstDeliveries(jobs)},
		"deleted and created": {func(s *site) {
			_, err := s.Admin.DeleteGroup(s.t.Context(), "jobs")
			s.must(err)
			s.startShareGroup("jobs", "pay")
		}, firstDeliveries(jobs)},
		"reset and worked on": {func(s *site) {
			s.startShareGroup("jobs", "pay")
			s.work(map[int64]kgo.AckStatus{0: 0, 7: 0})
		}, "0#2 7#2"},
		"delivered again": {func(s *site) { s.work(map[int64]kgo.AckStatus{0: 0}) }, "0#3"},
	}

	for name, tc := range changes {
		for _, force := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/force=%t", name, force), func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					source, standby := w.startSite(1), w.startSite(1)
					source.startJobs()
					source.configureGroup("jobs", "share.retry.backoff.ms=0")
					c := w.startCaughtUp(source, standby)
					standby.setState("pay", adminapi.MirrorSealed)
					tc.change(source)

					if force { // the promotion is given up, and the site is lost later
						standby.setState("pay", adminapi.MirrorCopying)
						c.checkpoint()
						w.force(standby)
					} else {
						w.switchOver(w.config(source, standby))
					}
					standby.wantWork(tc.want)
				})
			})
		}
	}
}

func TestPlannedPromotionWaitsForFinishedJobsThatAreNotCopied(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.startShareGroup("jobs", "pay")
		source.workBehindOneJob(map[int64]kgo.AckStatus{7: 0})
		w.startCaughtUp(source, standby).stop()

		source.work(map[int64]kgo.AckStatus{0: 0})
		w.wantPromotionFails(w.config(source, standby), standby, `the finished records of share group "jobs" are not copied yet`)
	})
}

// A worker that has missed its heartbeats is no member any more, but keeps its locks.
func TestPlannedPromotionWaitsForAJobThatIsLockedWithoutAMember(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.startShareGroup("jobs", "pay")
		source.producePayments(0, 1)
		topics, err := source.Admin.ListTopics(t.Context(), "pay")
		w.must(err)

		worker := source.newClient().SeedBrokers()[0]
		fetch := kmsg.NewPtrShareFetchRequest()
		fetch.GroupID, fetch.MemberID = new("jobs"), new("worker")
		fetch.MaxWaitMillis, fetch.MinBytes, fetch.MaxRecords, fetch.BatchSize = 2000, 1, 1, 1
		fetch.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: topics["pay"].ID, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}
		_, err = fetch.RequestWith(t.Context(), worker)
		w.must(err)
		w.startCaughtUp(source, standby)

		promoted := make(chan error, 1)
		go func() {
			_, err := w.promote(w.config(source, standby), mirror.Promotion{})
			promoted <- err
		}()
		w.pause(10 * time.Second)

		accept := []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{{AcknowledgeTypes: []int8{int8(kgo.AckAccept)}}}
		acknowledged, err := (&kmsg.ShareAcknowledgeRequest{
			GroupID: fetch.GroupID, MemberID: fetch.MemberID, ShareSessionEpoch: 1,
			Topics: []kmsg.ShareAcknowledgeRequestTopic{{
				TopicID: topics["pay"].ID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: accept}},
			}},
		}).RequestWith(t.Context(), worker)
		w.must(err)
		w.must(kerr.ErrorForCode(acknowledged.ErrorCode))
		w.must(kerr.ErrorForCode(acknowledged.Topics[0].Partitions[0].ErrorCode))

		w.must(<-promoted)
		standby.wantWork("")
	})
}

// startSiteAt starts a single node at a cluster version.
func (w *world) startSiteAt(version int16) *site {
	return w.startSite(1, func(_ int, cfg *broker.Config) { cfg.OldestVersion = version == 5 })
}

func TestSwitchOverBelowClusterVersion6SaysThatJobsMayRepeat(t *testing.T) {
	for reason, versions := range map[string][2]int16{"the source is not OnceMQ at": {5, 6}, "the destination is below": {6, 5}} {
		t.Run(reason, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startSiteAt(versions[0]), w.startSiteAt(versions[1])
				source.startJobs()
				source.moveShareGroup("drained", "pay", jobs)
				for _, group := range []string{"jobs", "drained"} {
					source.configureGroup(group, "share.delivery.count.limit=5")
				}

				w.startCaughtUp(source, standby)
				w.switchOver(w.config(source, standby), `"jobs" continues at its oldest unfinished record of pay, `+
					"so finished records may be delivered again: "+reason)
				standby.wantWork(firstDeliveries(jobs))
			})
		})
	}
}

// The standby may lack what the workers have written for the finished jobs.
func TestForcedPromotionRewindsFinishedJobsThatAreAheadOfAnotherCopier(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createTopic("receipts", 1)
		source.startShareGroup("jobs", "pay")
		input := w.startCopier(source, standby, selecting("pay", ""))
		output := w.startCopier(source, standby, selecting("receipts", ""))
		w.pause(10 * interval)

		output.stop()
		source.workBehindOneJob(nil)
		input.checkpoint()
		input.stop()

		if rewinds := w.force(standby).Rewinds; len(rewinds) != 1 || rewinds[0].From != jobs || rewinds[0].To != 0 {
			t.Errorf("rewinds = %+v, want one from %d to 0", rewinds, jobs)
		}
		standby.wantWork(firstDeliveries(jobs))
	})
}

// New records get the offsets of finished ones, before the group's first fetch.
func TestFinishedJobsThatTheStandbyLosesHideNoNewOnes(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1)
		source.startJobs()
		c := w.startCaughtUp(source, standby)
		w.switchOver(w.config(source, standby))
		c.stop()

		const kept = 15
		standby.restore(standby.backUp(), backup.RestoreOptions{})
		standby.connect()
		if loss := standby.giveUp(kept, ".log").Partition.Loss; !loss.Truncates {
			t.Fatalf("loss = %+v, want the end of the log", loss)
		}
		standby.producePayments(kept, jobs)
		standby.wantWork(firstDeliveries(jobs))
	})
}

// A recovery from a lost majority can shorten a mirror without changing the offsets of its groups.
func TestForcedPromotionDropsFinishedJobsBeyondTheMirror(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const kept = 15
		source, standby := w.startWithPay(1)
		source.startShareGroup("jobs", "pay")
		source.producePayments(0, kept)
		w.startCaughtUp(source, standby).stop()

		source.producePayments(kept, jobs)
		source.work(map[int64]kgo.AckStatus{0: 0})
		exported := source.ExportShareGroups(t.Context(), adminclient.GroupSet{adminclient.AnyCoordinator: {"jobs"}})["jobs"]
		w.must(exported.Err)
		asCopier := adminclient.New(standby.newClient(kgo.ClientID(adminapi.CopierClientID)), standby.Timeouts)
		w.must(asCopier.CommitReset(t.Context(), "jobs", true, []adminclient.ResetPartition{{Topic: "pay", Deliveries: *exported.Value[0].Deliveries}}))

		if rewinds := w.force(standby).Rewinds; len(rewinds) != 1 || rewinds[0].From != jobs || rewinds[0].To != 0 {
			t.Errorf("rewinds = %+v, want one from %d to 0", rewinds, jobs)
		}
		standby.producePayments(kept, jobs)
		standby.wantWork(firstDeliveries(jobs))
	})
}
