//go:build integration

package command

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

// consumer is a client that starts at the end without an offset, as those of Java and librdkafka do.
func (q queueTest) consumer(options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
	client, _ := newClient(q.T, options...)
	return client
}

// poll returns the sorted values that a client gets within a minute.
func (q queueTest) poll(client *kgo.Client) (values []string) {
	ctx, cancel := context.WithTimeout(q.Context(), time.Minute)
	defer cancel()
	for ctx.Err() == nil {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	slices.Sort(values)
	return values
}

// commit commits an offset in partition 0 of t as a consumer that assigns partitions itself.
func (q queueTest) commit(group string, offset int64) {
	q.Helper()
	client := q.consumer()
	defer client.Close()

	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: "t", At: offset, LeaderEpoch: -1})
	if err := kadm.NewClient(client).CommitAllOffsets(q.Context(), group, offsets); err != nil {
		q.Fatal(err)
	}
}

func TestGroupReadsAnAddedPartitionFromItsStart(t *testing.T) {
	for protocol, options := range map[string][]kgo.Opt{"classic": nil, "consumer": {kgo.ServerSideBalancer()}} {
		t.Run(protocol, func(t *testing.T) {
			inQueueTest(t, 1, func(q queueTest) {
				join := func() *kgo.Client {
					return q.consumer(append(options, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.MetadataMaxAge(20*time.Second))...)
				}
				q.send(0, "history")
				member := join()
				if got := q.poll(member); len(got) > 0 {
					q.Fatalf("a new group got %q, want nothing", got)
				}
				q.want("group list", 0, `g +Stable +consumer +1 +`+protocol+` +0s\n`)

				// The group has committed nothing yet.
				q.want("topic alter t --partitions 2", 0)
				q.send(1, "while running")
				if got := q.poll(member); !slices.Equal(got, []string{"while running"}) {
					q.Errorf("the member got %q, want the first record of partition 1", got)
				}
				if err := member.CommitUncommittedOffsets(q.Context()); err != nil {
					q.Fatal(err)
				}
				member.Close()

				q.want("topic alter t --partitions 3", 0)
				q.send(2, "while down")
				q.cluster.Restart(1)
				q.pause(2 * time.Minute)
				q.want("group describe g", 0, `idle 2m, .*lag 1\n`, `t +2 +0 +1 +1 `)

				member = join()
				defer member.Close()
				if got := q.poll(member); !slices.Equal(got, []string{"while down"}) {
					q.Errorf("the next member got %q, want the first record of partition 2", got)
				}
			})
		})
	}
}

// inBothProtocols runs a test with a function that adds a member to the group g, which reads t.
func inBothProtocols(t *testing.T, nodes int, test func(q queueTest, join func(...kgo.Opt) *kgo.Client)) {
	for protocol, options := range map[string][]kgo.Opt{"classic": nil, "consumer": {kgo.ServerSideBalancer()}} {
		t.Run(protocol, func(t *testing.T) {
			inQueueTest(t, nodes, func(q queueTest) {
				test(q, func(more ...kgo.Opt) *kgo.Client {
					common := []kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.MetadataMaxAge(20 * time.Second)}
					return q.consumer(slices.Concat(common, options, more)...)
				})
			})
		})
	}
}

// wantRun checks what a member gets, and closes it after a commit.
func (q queueTest) wantRun(member *kgo.Client, want ...string) {
	q.Helper()
	defer member.Close()
	if got := q.poll(member); !slices.Equal(got, want) {
		q.Errorf("the member got %q, want %q", got, want)
	}
	if err := member.CommitUncommittedOffsets(q.Context()); err != nil {
		q.Fatal(err)
	}
}

// The partitions have their leaders on different nodes. Partition 2 is empty because it was trimmed.
func TestGroupSkipsNothingInAPartitionThatWasEmptyAtItsStart(t *testing.T) {
	inBothProtocols(t, 3, func(q queueTest, join func(...kgo.Opt) *kgo.Client) {
		q.send(0, "history")
		q.send(2, "trimmed")
		q.want("topic trim t --partition 2 --before end --yes", 0)
		q.wantRun(join())

		q.send(1, "first of 1")
		q.send(2, "first of 2")
		q.want("group describe g", 0, `lag 2\n`)
		q.wantRun(join(), "first of 1", "first of 2")

		q.want("group delete g --topic t", 0, "deleted")
		q.send(1, "after the deletion of the offsets")
		q.wantRun(join())

		q.want("group delete g", 0, "deleted")
		q.send(1, "after the deletion of the group")
		q.wantRun(join())
	})
}

// The broker's commits in the empty partitions must not look like those of an earlier run.
func TestConsumeAppliesItsOffsetBesideEmptyPartitions(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("topic alter t --partitions 3", 0)
		q.send(1, "trimmed")
		q.want("topic trim t --partition 1 --before end --yes", 0)
		q.send(2, "history")
		q.want("consume t -G g -o end -e", 0, "!history")
	})
}

// namesMissingTopic makes a member of the classic protocol subscribe to t even before that exists, as
// the Java client does.
type namesMissingTopic struct{ kgo.GroupBalancer }

func (b namesMissingTopic) JoinGroupMetadata(_ []string, current map[string][]int32, generation int32) []byte {
	return b.GroupBalancer.JoinGroupMetadata([]string{"other", "t"}, current, generation)
}

func TestGroupSkipsNothingInATopicThatIsCreatedLater(t *testing.T) {
	inBothProtocols(t, 1, func(q queueTest, join func(...kgo.Opt) *kgo.Client) {
		q.want("topic delete t --yes", 0)
		q.want("topic create other", 0)
		member := join(kgo.ConsumeTopics("t", "other"), kgo.Balancers(namesMissingTopic{kgo.RangeBalancer()}))
		q.poll(member)

		q.want("topic create t -p 1", 0)
		q.send(0, "first")
		q.wantRun(member, "first")
	})
}

func TestGroupSkipsNothingInARecreatedTopic(t *testing.T) {
	inBothProtocols(t, 1, func(q queueTest, join func(...kgo.Opt) *kgo.Client) {
		q.send(0, "history")
		q.commit("g", 0)
		q.wantRun(join(), "history")

		// A restart sweeps the offsets of deleted topics.
		recreate := func(restart bool, values ...string) {
			q.want("topic delete t --yes", 0)
			if restart {
				q.cluster.Restart(1)
				q.pause(time.Minute)
			}
			q.want("topic create t -p 2", 0)
			q.send(0, values[0])
			q.send(1, values[1])
		}
		for _, restart := range []bool{false, true} {
			recreate(restart, "a", "b")
			q.want("group describe g", 0, `lag 2\n`)
			q.wantRun(join(), "a", "b")
		}

		for _, deletion := range []string{"group delete g --topic t", "group delete g"} {
			recreate(true, "c", "d")
			q.want(deletion, 0, "deleted")
			q.wantRun(join())
		}
	})
}

func TestAddedPartitionOfAGroupWithoutMembersIsLagAndCanBeReset(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("topic alter t --partitions 2", 0)
		q.send(1, "history")
		q.commit("g", 0)
		q.want("topic alter t --partitions 3", 0)
		q.send(2, "a", "b", "c")
		q.want("group describe g", 0, `lag 3\n.*\nt +0 +0 +0 +0 .*\nt +2 +0 +3 +3 .*\n$`)

		// A client asks for the partitions that it has assigned to itself.
		client := q.consumer()
		defer client.Close()
		req := &kmsg.OffsetFetchRequest{Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{1, 2, 3}}}}
		resp, err := req.RequestWith(q.Context(), client)
		if err != nil {
			q.Fatal(err)
		}
		if got := resp.Topics[0].Partitions; got[0].Offset != -1 || got[1].Offset != 0 || got[2].Offset != -1 {
			q.Errorf("offsets = %+v, want 0 only in partition 2", got)
		}

		q.want("group reset g --topic t:2 --shift 1 --execute", 0, `t +2 +0 +1\n`)
		q.want("group delete g --topic t", 0, "deleted")
		q.want("group describe g", exitFailure, "does not exist")
	})
}

// Partition 1 is added before the cluster is finalized, and partition 2 right afterward.
func TestFinalizingMovesNoGroup(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.cluster.StopAll()
		old := func(_ int, cfg *broker.Config) { cfg.Listen, cfg.OldestVersion = q.brokers[0], true }
		q.cluster = brokertest.Start(q.T, 1, brokertest.OnNetwork(q.net), old, smallInternalTopics, brokertest.Settings("wal.bytes=0"))

		q.want("topic create t -p 1", 0)
		q.commit("g", 0)
		q.want("topic alter t --partitions 2", 0)
		q.want("group delete --idle 1s --yes", exitFailure, "cluster version 6", "nothing was deleted")

		if err := q.cluster.Broker(1).Node().Finalize(q.Context(), nil); err != nil {
			q.Fatal(err)
		}
		q.pause(time.Millisecond)
		q.want("topic alter t --partitions 3", 0)
		q.want("group describe g", 0, `TOPIC.*\nt +0 +0 .*\nt +2 +0 .*\n$`)
	})
}

// OffsetCommit v2 to v4 has a retention time, which some clients set without being asked to.
func TestRetentionTimeOfAClientExpiresNothingByDefault(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 4)
		client := q.consumer(kgo.MaxVersions(versions))
		defer client.Close()

		q.commit("other", 0) // waits for the coordinator
		req := &kmsg.OffsetCommitRequest{Group: "g", Generation: -1, RetentionTimeMillis: 1000, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 0}}},
		}}
		if resp, err := req.RequestWith(q.Context(), client); err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
			q.Fatal(resp, err)
		}

		q.pause(25 * time.Minute)
		q.want("group describe g", 0, "idle 25m, .*lag 0\n")
	})
}

func TestDeleteIdleGroups(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(10)
		q.commit("gone", 4)
		q.commit("back", 9)
		q.commit("recent", 0)
		member := q.consumer(kgo.ConsumerGroup("quiet"), kgo.ConsumeTopics("t"))
		defer member.Close()
		q.pause(3 * time.Minute)
		q.commit("recent", 1)

		q.want("group list", 0, `back .* 3m\ngone .* 3m\nquiet .* 0s\nrecent .* 0s\nw .* -\n$`)
		q.want("group list --idle 1m --json", 0, `^{"group":"back".*"member_count":0.*"idle_ms":18\d{4}}\n{"group":"gone".*\n$`)
		q.want("group delete --idle 1h --yes", 0, "^[^\n]*no consumer group has been idle")
		q.want("group delete --idle 1m --dry-run", 0, `^GROUP.*\nback +3m +1 +t\ngone +3m +6 +t\n`, "2 groups, with 7 records not read", "nothing was deleted")
		q.want("group delete --idle 1m", exitFailure, "pass --yes")
		for _, arguments := range []string{"--idle 30", "--idle 0s", "gone --idle 1m", "--idle 1m --topic t", "gone --dry-run"} {
			q.want("group delete "+arguments, exitUsage)
		}

		// A group commits while the prompt waits, and is then idle for long enough again.
		prompt := io.MultiReader(readerFunc(func() {
			q.commit("back", 10)
			q.pause(2 * time.Minute)
		}), strings.NewReader("y\n"))
		q.start(cmdutil.Env{In: prompt, Prompt: io.Discard, InTerminal: true}, "group delete --idle 1m").
			want(exitFailure, `(?s)7 records not read.*deleted group gone\n`, "back.*active since it was listed")
		q.want("group list", 0, `^GROUP.*\nback .*\nquiet .*\nrecent .*\nw .*\n$`)

		q.want("group delete --idle 1m --yes", 0, "deleted group back\ndeleted group recent\n")
		q.want("group list", 0, `^GROUP.*\nquiet .*\nw .*\n$`)
	})
}
